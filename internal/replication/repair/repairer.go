// Package repair compares replicas by their trees and makes them equal, and restores
// corrupt records.
package repair

import (
	"context"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/wait"
)

// Repairer makes replicas equal. Each node goes round the buckets of which it is the
// first present replica that is alive, compares the roots of many at a time with all
// the others, and where they differ descends, finds out who lacks what, and has it
// installed there; see docs/decisions/repair.md. Set the fields, then Run.
type Repairer struct {
	*bucketrpc.Client
	Now func() int64 // milliseconds since 1970
	// OnBucketEqual hears that all replicas of a bucket that can be reached hold the same, and whether
	// that is all of them. The comparison began at a moment that Moment gave. Both may be nil.
	OnBucketEqual func(b unkai.Bucket, at unkai.Epoch, moment uint64, all bool)
	Timestamp     func() uint64
	// ComparePairDigest asks another node whether the sum of all that it holds with this one is the same; see
	// HandlePairDigest. Of one that cannot say it reports false. Nil: nobody can be asked.
	ComparePairDigest func(ctx context.Context, to unkai.NodeID, sum uint64) (bool, error)

	once     sync.Once
	verified []verified
	stats    counters
	requests requests
	pairs    pairs
	wake     wait.Signal // somebody waits for a repair
	led      int         // how many buckets this node compared at most
}

const (
	// passEvery is how often all roots are compared, if it takes less than that.
	passEvery = time.Second
	// sessions is how many buckets are gone into at once.
	sessions = 8
	// maxRate is how many bytes a second may be exchanged, on average.
	maxRate = 32 << 20
)

func (r *Repairer) init() {
	r.once.Do(func() {
		r.verified = make([]verified, r.Topology().Buckets)
		r.wake = wait.NewSignal()
	})
}

// Run counts and compares until the context ends.
func (r *Repairer) Run(ctx context.Context) {
	r.init()
	var counting sync.WaitGroup
	counting.Go(func() { r.keepCounted(ctx) })
	defer counting.Wait()
	// Not at the moment at which everything else that looks every second does.
	if wait.Sleep(ctx, passEvery*2/7) != nil {
		return
	}
	tick := time.NewTicker(passEvery)
	defer tick.Stop()
	var full time.Time // when everything was compared last
	for {
		began := time.Now()
		if r.requests.pending() && time.Since(full) < passEvery {
			r.pass(ctx, true)
		} else {
			full = began
			r.pass(ctx, false)
		}
		r.review()
		switch pending := r.requests.pending(); {
		case pending && wait.Sleep(ctx, requestPause) != nil, !pending && !r.idle(ctx, time.Since(began), tick.C):
			return
		case !pending && r.requests.pending():
			full = time.Now() // first what is waited for
		}
	}
}

// idle rests for a share of the time that it has worked, and then until the tick; or
// until somebody waits.
func (r *Repairer) idle(ctx context.Context, worked time.Duration, tick <-chan time.Time) bool {
	waits := []<-chan time.Time{tick}
	if worked > passEvery/10 { // else it is over long before the tick
		rested := time.NewTimer(worked / restShare)
		defer rested.Stop()
		waits = []<-chan time.Time{rested.C, tick}
	}
	for _, c := range waits {
		select {
		case <-ctx.Done():
			return false
		case <-r.wake:
			return true
		case <-c:
		}
	}
	return true
}

// leads reports whether it is this node that compares a bucket: the first present
// replica that is alive.
func (r *Repairer) leads(route *topology.Route) bool {
	for _, id := range route.CurrentReplicas() {
		if id == r.Self {
			return true
		}
		if id != 0 && r.Reachable(id) {
			return false
		}
	}
	return false
}

// askOne asks one node about one bucket; the rest of its answer is returned.
func (s *session) askOne(ctx context.Context, to unkai.NodeID, q []byte) (*wire.Reader, error) {
	reply, err := s.Call(ctx, to, q)
	s.bytes.Add(int64(len(q) + len(reply)))
	s.tally.bytes.Add(int64(len(q) + len(reply)))
	return bucketrpc.CheckResponse(reply, err)
}

// holders is the mask of those of a route's members.
func holders(route *topology.Route, ids []unkai.NodeID) (m quorum.Mask) {
	for i, id := range route.Members {
		if id != 0 && slices.Contains(ids, id) {
			m = m.With(i)
		}
	}
	return m
}
