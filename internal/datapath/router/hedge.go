package router

import (
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/distance"
	"unkai/internal/core/topology"
)

// A read of an always-writable key goes to one coordinator, which may hold the only copy of the last
// write. If that node is silent, the router repeats the read at the nearest other replica before the
// failure is detected. That replica fetches the key from all others, including the silent node.
//
// A slow response alone is no reason to hedge, because the node's last write may be just as slow to
// reach the other replicas. The router hedges only while it receives nothing at all from the node,
// and uses the result only if that is still so. A slow link therefore causes no stale read, but a
// node that stalls for the whole hedge can.

// hedgeDelay returns the silence after which the group's reads are hedged, or 0 if they never are.
func (gr *group) hedgeDelay(top *topology.View) time.Duration {
	f := gr.fanout
	if !f.readOnly || f.isHedge {
		return 0
	}
	var fetchTime time.Duration
	for _, i := range gr.ops {
		place := top.Locate(&f.batch.Ops[i])
		if !place.IsEventual {
			return 0
		}
		if readQuorum, _ := top.QuorumOf(place.Namespace); readQuorum > 1 && fetchTime == 0 {
			fetchTime = f.router.farthestReplica(place)
		}
	}
	return distance.HedgeDelay(f.router.cfg.Network.RoundTrip(gr.to) + fetchTime)
}

// silence returns for how long the group's node has sent nothing since the request.
func (gr *group) silence() time.Duration {
	d, _ := gr.fanout.router.cfg.Network.Silence(gr.to)
	return min(d, time.Since(gr.sentAt))
}

// awaitGroup returns the next group whose call has completed. If it hedges first, it returns nil and
// the number of groups that no longer need their response.
func (f *fanout) awaitGroup() (gr *group, answered int) {
	for {
		var hedgeDue <-chan time.Time
		if delay, ok := f.timeUntilHedge(); ok {
			if delay <= 0 && len(f.completed) == 0 {
				return nil, f.hedgeSilentGroups()
			}
			if f.hedgeTimer == nil {
				f.hedgeTimer = time.NewTimer(delay)
			}
			f.hedgeTimer.Reset(delay)
			hedgeDue = f.hedgeTimer.C
		}
		select {
		case <-hedgeDue:
			continue
		case gr = <-f.completed:
		}
		if hedgeDue != nil {
			f.hedgeTimer.Stop()
		}
		if gr.hedgeAfter = 0; !gr.abandoned {
			return gr, 0
		}
	}
}

// timeUntilHedge returns the earliest time at which a group can be due for a hedge, if there is one.
func (f *fanout) timeUntilHedge() (delay time.Duration, ok bool) {
	for _, gr := range f.groups {
		if gr.hedgeAfter == 0 {
			continue
		}
		if left := gr.hedgeAfter - gr.silence(); !ok || left < delay {
			delay, ok = left, true
		}
	}
	return delay, ok
}

// hedgeSilentGroups repeats the reads of the groups that are due or nearly due for a hedge, and
// returns how many groups it answered. It hedges them together, because a zone fails as a whole.
func (f *fanout) hedgeSilentGroups() (answered int) {
	var reads unkai.Batch
	var silent []*group
	var delays []time.Duration
	hedge := &fanout{isHedge: true, tried: map[int][]unkai.NodeID{}}
	for _, gr := range f.groups {
		if gr.hedgeAfter == 0 || gr.silence() < gr.hedgeAfter*3/4 {
			continue
		}
		silent, delays, gr.hedgeAfter = append(silent, gr), append(delays, gr.hedgeAfter), 0
		for _, i := range gr.ops {
			hedge.tried[len(reads.Ops)] = append(slices.Clone(f.tried[i]), gr.to)
			reads.Ops = append(reads.Ops, f.batch.Ops[i])
		}
	}
	if len(silent) == 0 {
		return 0
	}
	start := time.Now()
	reads.Results = make([]unkai.Result, len(reads.Ops))
	hedge.run(f.router, &reads, 0, len(reads.Ops), true, start)
	for k, gr := range silent {
		results := reads.Results[:len(gr.ops)]
		reads.Results = reads.Results[len(gr.ops):]
		d, connected := f.router.cfg.Network.Silence(gr.to)
		failed := slices.ContainsFunc(results, func(res unkai.Result) bool { return res.Err != nil && !isDeferred(res) })
		if failed || connected && d < max(delays[k], time.Since(start)) {
			continue
		}
		for j, i := range gr.ops {
			f.storeResult(i, results[j])
		}
		if !isBackground(f.batch) {
			f.router.retried.Add(int64(len(gr.ops)))
		}
		gr.abandoned, f.hasAbandonedCalls = true, true
		answered++
	}
	return answered
}
