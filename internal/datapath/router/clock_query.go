package router

import (
	"context"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
)

// A write with a deadline needs an estimate of the receiver's clock (see deadline.go). A clock query obtains one:
// it is a read whose deadline has passed, which the receiver rejects with a timestamp. Run keeps the estimates
// current, so that even a rare write takes one round trip. If an estimate is missing nevertheless, the write waits
// for a clock query instead of sending its value twice.

const (
	// refreshInterval is how often Run works. The admission.Gate expects one tick per second.
	refreshInterval = time.Second
	// clockRefreshAge is the age at which Run renews an estimate. It exceeds the time after which a
	// large cluster closes an idle connection, so queries do not keep connections open.
	clockRefreshAge = time.Minute
	// maxClockAge is the age at which the allowance for drift takes up half of startWindow. An older estimate
	// counts as missing.
	maxClockAge = startWindow / 2 * driftDivisor
	// maxClockQueries limits the queries per refreshInterval.
	// It prevents a burst in a large cluster. The remaining nodes wait for a later interval.
	maxClockQueries = 64
)

// Run keeps the state for always-writable keys current until ctx is done: the estimates of the
// connected nodes' clocks and, on a gateway, the nearest zone. It also ticks the gate.
func (r *Router) Run(ctx context.Context) {
	for range wait.Ticks(ctx.Done(), refreshInterval) {
		r.cfg.Gate.Tick()
		top := r.cfg.Topology()
		if !top.HasEventualKeys() {
			continue
		}
		if _, isMember := top.Node(r.cfg.Self); !isMember {
			r.updateNearestZone(top)
		}
		var queries sync.WaitGroup
		started := 0
		for _, n := range top.Nodes {
			_, connected := r.cfg.Network.Silence(n.ID)
			if connected && started < maxClockQueries && !r.knowsClock(n.ID, clockRefreshAge) {
				started++
				queries.Go(func() { r.queryClock(ctx, n.ID) })
			}
		}
		queries.Wait()
	}
}

// queryClock renews the estimate of a node's clock. After a failure, Run tries again.
func (r *Router) queryClock(ctx context.Context, id kv.NodeID) {
	sentAt := time.Now()
	reply, err := peer.CallSyncWithTimeout(ctx, r.cfg.Timeout, r.cfg.Network, id,
		peer.MsgOperations, appendClockQuery(nil))
	if err == nil {
		r.readClockQuery(id, reply, sentAt)
	}
}

// appendClockQuery appends a read with a deadline based on the timestamp 0, which has always expired.
func appendClockQuery(dst []byte) []byte {
	return appendOp(append(dst, wireVersion), &kv.Op{Key: []byte("clock"), NoValue: true, NoBump: true}, true, 0)
}

// readClockQuery records the timestamp in the response to a clock query, and reports whether it has one.
func (r *Router) readClockQuery(id kv.NodeID, reply []byte, sentAt time.Time) bool {
	in := wire.NewReader(reply)
	if in.U8() != wireVersion {
		return false
	}
	ts := readResult(in, new(kv.Result))
	if in.Failed() || ts == 0 {
		return false
	}
	r.recordTimestamp(id, ts, sentAt)
	return true
}
