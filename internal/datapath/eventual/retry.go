package eventual

import (
	"slices"
	"time"

	"unkai"
	"unkai/internal/datapath/replica"
)

// A replica that is in another epoch, or is starting along with this node, is not down. An operation
// waits briefly for it before it settles for fewer copies.

// The delay between retries doubles from minRetryDelay to maxRetryDelay.
const (
	minRetryDelay = time.Millisecond
	maxRetryDelay = 32 * time.Millisecond
)

// awaitNewerTopology waits for the topology with which other nodes have fenced the fetches. It reports
// whether the batch has adopted it, so that the tasks must start again.
func (bt *batch) awaitNewerTopology(tasks []*task) bool {
	if bt.repairOnly || bt.allReplicas || !slices.ContainsFunc(tasks, func(t *task) bool { return t.newerEpoch != 0 }) {
		return false
	}
	deadline := time.Now().Add(bt.coord.peerTimeout())
	for delay := minRetryDelay; slices.ContainsFunc(tasks, (*task).lacksTopology); delay = min(2*delay, maxRetryDelay) {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(delay)
	}
	bt.adoptTopology()
	return true
}

func (t *task) lacksTopology() bool { return t.newerEpoch > t.batch.coord.cfg.Topology().Epoch }

func (bt *batch) adoptTopology() {
	bt.top = bt.coord.cfg.Topology()
	bt.coord.observeOrder(bt.top)
}

// awaitMerges is like waitUntil, but repeats merges while a write has fewer than W copies.
func (bt *batch) awaitMerges(tasks []*task, timeout time.Duration, done func() bool) {
	needsRetry := func() bool { return slices.ContainsFunc(tasks, (*task).needsRetry) }
	if bt.processResponses(); done() && !needsRetry() {
		return
	}
	if bt.isStarting {
		timeout = max(timeout, min(bt.coord.cfg.Timeout/2, time.Second))
	}
	deadline := time.Now().Add(timeout)
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		bt.waitUntil(time.Until(deadline), func() bool { return done() || needsRetry() })
		if !needsRetry() || time.Until(deadline) <= 0 {
			return
		}
		bt.waitUntil(delay, func() bool { return !needsRetry() })
		bt.adoptTopology()
		for _, t := range tasks {
			t.retryMerges()
		}
	}
}

func (t *task) needsRetry() bool {
	const localCopy = 1 // It may not be durable yet
	return len(t.retryTo) > 0 && t.written && t.local != localFailed && localCopy+len(t.acked) < t.writeQuorum
}

// retryMerges sends the record again, in the batch's epoch. The versions keep their own epochs, so a
// flush still applies to them.
func (t *task) retryMerges() {
	if !t.needsRetry() || t.lacksTopology() {
		return
	}
	t.route = t.batch.top.Route(t.bucket)
	targets := t.retryTo
	t.retryTo = nil
	for _, id := range targets {
		if t.batch.coord.isLivePeer(id) {
			t.sendMerge(id, replica.MergeWrite, unkai.Watermark{})
		} else {
			t.retryTo = append(t.retryTo, id)
		}
	}
}
