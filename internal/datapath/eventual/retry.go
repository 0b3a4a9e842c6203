package eventual

import (
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/nodestate"

	"unkai/internal/core/kv"
)

// A replica that is in another epoch, or is starting along with this node, is not down. An operation
// waits briefly for it before it settles for fewer copies.

// The delay between retries doubles from minRetryDelay to maxRetryDelay. The maximum is well below
// peerTimeout (peerGrace plus the longest round trip), so that several retries fit into it.
const (
	minRetryDelay = time.Millisecond
	maxRetryDelay = 32 * time.Millisecond
	_             = uint64(peerGrace - 4*maxRetryDelay)
)

// awaitNewerTopology waits for the topology with which other nodes have fenced the fetches. It reports
// whether the batch has adopted it, so that the operations must start again. EnsureReplicated
// and DeleteEverywhere do not wait. They return an error if they miss a required
// replica, so their callers can retry.
func (bt *batch) awaitNewerTopology(states []*opState) bool {
	sawNewerEpoch := func(o *opState) bool { return o.newerEpoch != 0 }
	if bt.purpose != forClient || !slices.ContainsFunc(states, sawNewerEpoch) {
		return false
	}
	deadline := time.Now().Add(bt.coord.peerTimeout())
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for slices.ContainsFunc(states, (*opState).lacksTopology) {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(backoff.Next())
	}
	bt.adoptTopology()
	return true
}

func (o *opState) lacksTopology() bool { return o.newerEpoch > o.batch.coord.cfg.Topology().Epoch }

// adoptTopology moves the batch to this node's current topology. If that changes which nodes coordinate keys,
// the local records may be stale, and observeOrder makes operations fetch first (coordinator_order.go).
func (bt *batch) adoptTopology() {
	bt.top = bt.coord.cfg.Topology()
	bt.coord.observeOrder(bt.top)
}

// awaitMerges is like waitUntil, but repeats merges while a write has fewer than W copies.
func (bt *batch) awaitMerges(states []*opState, timeout time.Duration, done func() bool) {
	needsRetry := func() bool { return slices.ContainsFunc(states, (*opState).needsRetry) }
	bt.processResponses()
	if done() && !needsRetry() {
		return
	}
	if bt.isStarting { // Replicas may still be connecting, so allow more of the operation's timeout
		timeout = max(timeout, min(bt.coord.cfg.Timeout/2, time.Second))
	}
	deadline := time.Now().Add(timeout)
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for {
		bt.waitUntil(time.Until(deadline), func() bool { return done() || needsRetry() })
		if !needsRetry() || time.Until(deadline) <= 0 {
			return
		}
		bt.waitUntil(backoff.Next(), func() bool { return !needsRetry() })
		bt.adoptTopology()
		for _, o := range states {
			o.retryMerges()
		}
	}
}

// awaitLocalWrites waits for the local store. The timeout starts again while this node is busy, because it would
// leave the writes in doubt.
func (bt *batch) awaitLocalWrites(states []*opState, timeout time.Duration) {
	isPending := func(o *opState) bool { return o.local == localPending }
	done := func() bool { return !slices.ContainsFunc(states, isPending) }
	for range 1 + nodestate.MaxExtensions {
		bt.waitUntil(timeout, done)
		if done() || !bt.coord.cfg.Peers.Load().IsBusy(bt.coord.cfg.Self) {
			return
		}
	}
}

// needsRetry reports whether the write has fewer than W copies, and some replica may accept it shortly.
func (o *opState) needsRetry() bool {
	const localCopy = 1 // It may not be durable yet
	return len(o.retryTo) > 0 && o.hasLocalWrite() && localCopy+len(o.acked) < o.writeQuorum
}

// retryMerges sends the record again, in the batch's epoch. The versions keep their own epochs, so a
// flush still applies to them.
func (o *opState) retryMerges() {
	if !o.needsRetry() || o.lacksTopology() {
		return
	}
	o.route = o.batch.top.Route(o.bucket)
	targets := o.retryTo
	o.retryTo = nil
	for _, id := range targets {
		if o.batch.coord.isLivePeer(id) {
			o.sendMerge(id, causal.MergeWrite, kv.Watermark{})
		} else {
			o.retryTo = append(o.retryTo, id)
		}
	}
}
