package router

import (
	"errors"
	"slices"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
)

// A read of an always-writable key goes to one coordinator, which may hold the only copy of the last
// write. If that node is silent, the router repeats the read at the nearest other replica before the
// failure is detected. That replica fetches the key from all others, including the silent node, unless the
// namespace is local (zone.go).
//
// A late response alone is no reason to hedge, because the node's last write may be just as slow to
// reach the other replicas. The router hedges while it receives nothing at all from the node, and uses
// the result only if the node is still silent. A node that stalls for the whole hedge can cause a stale read.
//
// The router also hedges the reads of any key once their node is known to be slow. New requests already
// avoid that node, and these reads would otherwise wait for their timeout.
//
// A hedge is a second fanout that repeats the reads of some nodeCalls. Only a batch without writes is hedged.

// slowCheckInterval is how often a waiting read checks whether its node has become slow.
const slowCheckInterval = 50 * time.Millisecond

// scheduleHedges sets the conditions under which the call is hedged.
func (nc *nodeCall) scheduleHedges(top *topology.View) {
	if f := nc.fanout; f.readOnly && !f.isHedge {
		nc.hedgeAfter = nc.hedgeDelay(top)
		nc.hedgesIfSlow = true
	}
}

func (nc *nodeCall) cancelHedges() {
	nc.hedgeAfter = 0
	nc.hedgesIfSlow = false
}

func (nc *nodeCall) awaitsSlowNode() bool {
	return nc.hedgesIfSlow && nc.fanout.router.cfg.Peers.Load().IsSlow(nc.to)
}

// hedgeDelay returns the silence after which the call's reads are hedged, or 0 if it reads a strong key.
func (nc *nodeCall) hedgeDelay(top *topology.View) time.Duration {
	f := nc.fanout
	var fetchTime time.Duration
	for _, i := range nc.ops {
		place := top.Locate(&f.batch.Ops[i])
		if !place.IsEventual {
			return 0
		}
		if readQuorum, _ := top.QuorumOf(place.Namespace); readQuorum > 1 {
			fetchTime = max(fetchTime, f.router.farthestReplica(place))
		}
	}
	return distance.HedgeDelay(f.router.cfg.Network.RoundTrip(nc.to) + fetchTime)
}

// silence returns for how long the call's node has sent nothing since the request.
func (nc *nodeCall) silence() time.Duration {
	d, _ := nc.fanout.router.cfg.Network.Silence(nc.to)
	return min(d, time.Since(nc.sentAt))
}

// awaitCall returns the next call that has completed. If it hedges first, it returns nil and
// the number of calls that no longer need their response.
func (f *fanout) awaitCall() (nc *nodeCall, answered int) {
	for {
		switch delay, mayHedge := f.timeUntilHedge(); {
		case !mayHedge || len(f.completed) > 0:
			nc = <-f.completed
		case delay <= 0:
			return nil, f.hedgeDueCalls()
		default:
			nc = f.awaitCompleted(delay)
		}
		if nc == nil {
			continue
		}
		nc.cancelHedges()
		if !nc.abandoned {
			return nc, 0
		}
	}
}

// awaitCompleted returns the next call that has completed, or nil after the timeout.
func (f *fanout) awaitCompleted(timeout time.Duration) *nodeCall {
	if f.hedgeTimer == nil {
		f.hedgeTimer = time.NewTimer(timeout)
	}
	f.hedgeTimer.Reset(timeout)
	select {
	case <-f.hedgeTimer.C:
		return nil
	case nc := <-f.completed:
		f.hedgeTimer.Stop()
		return nc
	}
}

// timeUntilHedge returns when to check again for a due hedge. ok is false if no call can become due.
func (f *fanout) timeUntilHedge() (delay time.Duration, ok bool) {
	delay = slowCheckInterval
	for _, nc := range f.calls {
		if nc.awaitsSlowNode() {
			return 0, true
		}
		if nc.hedgeAfter > 0 {
			delay = min(delay, nc.hedgeAfter-nc.silence())
		}
		ok = ok || nc.hedgeAfter > 0 || nc.hedgesIfSlow
	}
	return delay, ok
}

// addReads adds the reads of nc to the hedge f.
func (f *fanout) addReads(nc *nodeCall) {
	original := nc.fanout
	for _, i := range nc.ops {
		tried := []kv.NodeID{nc.to}
		// The hedge avoids the nodes in tried. A replica that has redirected the read to its coordinator remains a
		// candidate, because NoRedirect lets it serve the read.
		if !errors.Is(original.batch.Results[i].Err, coordinator.ErrNeedsCoordinator) {
			tried = append(tried, original.tried[i]...)
		}
		f.tried[len(f.batch.Ops)] = tried
		op := f.batch.Add()
		*op = original.batch.Ops[i]
		op.NoRedirect = true // The other replicas may not know that the coordinator is slow
	}
}

// hedgeDueCalls repeats the reads of the calls that are due or nearly due for a hedge, and
// returns how many calls it answered. It hedges them together, because a zone fails as a whole.
// A deferred read has not failed.
func (f *fanout) hedgeDueCalls() (answered int) {
	var reads kv.Batch
	var due []*nodeCall
	var delays []time.Duration // 0 for a slow node, which need not be silent
	hedge := &fanout{isHedge: true, batch: &reads, tried: map[int][]kv.NodeID{}}
	for _, nc := range f.calls {
		if nc.awaitsSlowNode() {
			nc.cancelHedges()
		} else if nc.hedgeAfter == 0 || nc.silence() < nc.hedgeAfter*3/4 {
			continue
		}
		due = append(due, nc)
		delays = append(delays, nc.hedgeAfter)
		nc.hedgeAfter = 0
		hedge.addReads(nc)
	}
	if len(due) == 0 {
		return 0
	}
	start := time.Now()
	reads.Results = make([]kv.Result, len(reads.Ops))
	hedge.run(f.router, &reads, 0, len(reads.Ops), true /* readOnly */, f.start)
	for k, nc := range due {
		results := reads.Results[:len(nc.ops)]
		reads.Results = reads.Results[len(nc.ops):]
		silence, connected := f.router.cfg.Network.Silence(nc.to)
		hasFailed := func(res kv.Result) bool { return res.Err != nil && !coordinator.IsDeferred(&res) }
		failed := slices.ContainsFunc(results, hasFailed)
		if failed {
			continue
		}
		mustBeSilent := delays[k] > 0 && connected
		if mustBeSilent && silence < max(delays[k], time.Since(start)) {
			continue
		}
		for j, i := range nc.ops {
			f.storeResult(i, results[j])
		}
		if !isBackground(f.batch) {
			f.router.retried.Add(int64(len(nc.ops)))
		}
		f.lastCompleted = nc // The slow log names the node that caused the wait
		nc.cancelHedges()
		nc.abandoned = true
		f.hasAbandonedCalls = true
		answered++
	}
	return answered
}
