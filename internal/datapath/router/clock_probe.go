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

// A write with a deadline needs an estimate of the receiver's clock (see deadline.go). A clock probe obtains one:
// it is a read whose deadline has passed, which the receiver rejects with a timestamp. Run keeps the estimates
// current, so that even a rare write takes one round trip. If an estimate is missing nevertheless, the write waits
// for a probe instead of sending its value twice.

const (
	// refreshInterval is how often Run works. The admission.Gate expects one tick per second.
	refreshInterval = time.Second
	// clockRefreshAge is the age at which Run renews an estimate. It exceeds the time after which a
	// large cluster closes an idle connection, so probes do not keep connections open.
	clockRefreshAge = time.Minute
	// maxClockAge is the age at which the allowance for drift takes up half of startWindow. An older estimate
	// counts as missing.
	maxClockAge = startWindow / 2 * driftDivisor
	// maxConcurrentProbes limits the probes per refreshInterval.
	// It prevents a burst in a large cluster. The remaining nodes wait for a later interval.
	maxConcurrentProbes = 64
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
		var probes sync.WaitGroup
		started := 0
		for _, n := range top.Nodes {
			_, connected := r.cfg.Network.Silence(n.ID)
			if connected && started < maxConcurrentProbes && !r.knowsClock(n.ID, clockRefreshAge) {
				started++
				probes.Go(func() { r.probeClock(ctx, n.ID) })
			}
		}
		probes.Wait()
	}
}

// probeClock renews the estimate of a node's clock. After a failure, Run tries again.
func (r *Router) probeClock(ctx context.Context, id kv.NodeID) {
	sentAt := time.Now()
	reply, err := peer.CallSyncWithTimeout(ctx, r.cfg.Timeout, r.cfg.Network, id,
		peer.MsgOperations, appendClockProbe(nil))
	if err == nil {
		r.readClockProbe(id, reply, sentAt)
	}
}

// appendClockProbe appends a read with a deadline based on the timestamp 0, which has always expired.
func appendClockProbe(dst []byte) []byte {
	return appendOp(append(dst, wireVersion), &kv.Op{Key: []byte("clock"), NoValue: true, NoBump: true}, true, 0)
}

// readClockProbe records the timestamp in the response to a probe, and reports whether it has one.
func (r *Router) readClockProbe(id kv.NodeID, reply []byte, sentAt time.Time) bool {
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
