package repair

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/admission"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/throttle"
)

// Repairer runs anti-entropy repair for the buckets that this node leads, and serves the repair
// requests of other nodes. Set the exported fields, then call Run.
type Repairer struct {
	*bucketrpc.Client
	Now func() int64 // Unix time in milliseconds
	// Gate, if not nil, makes repair yield during an overload.
	Gate *admission.Gate
	// OnBucketEqual is called when a comparison finds all reachable replicas equal. It is not called if one
	// of them takes no part, as during a rebuild of its Merkle tree. The next pass then retries. The timestamp is
	// the value of Timestamp when the comparison started, and all is true if every replica took
	// part. OnBucketEqual may be nil.
	// Timestamp is a logical time. It changes when the replicas must be compared again, as after a failover.
	OnBucketEqual func(b kv.Bucket, at kv.Epoch, timestamp uint64, all bool)
	Timestamp     func() uint64
	// NeedsComparison, if not nil, selects buckets that this node compares although it does not lead
	// them. It repairs their differences too. OnBucketEqual receives the results, but requested repairs and
	// the verification times do not.
	NeedsComparison func(kv.Bucket) bool
	// ComparePairDigest calls HandlePairDigest on another node. It returns false for a node that does not support
	// the call. If it is nil, every pass compares roots.
	ComparePairDigest func(ctx context.Context, to kv.NodeID, digest uint64) (bool, error)

	once       sync.Once
	verified   []verification // by bucket
	stats      counters
	requests   requestList
	pairs      pairTable
	schedule   passSchedule
	limiter    throttle.RateLimiter // shared by all sessions
	copyWindow *semaphore.Weighted  // holds maxCopyBytes
	wake       wait.Signal          // a repair was requested
	maxLed     int                  // the most comparisons in any pass, used as a capacity hint
}

const (
	// passInterval is the minimum time between the starts of full passes. See passSchedule.
	passInterval = time.Second
	// maxSessions limits the concurrent sessions. A pass that catches up with a distant replica
	// multiplies it by the distance factor for small buckets. Each session holds version lists in memory.
	maxSessions = 8
	// maxRate limits the average bytes per second of all sessions together.
	// It also applies while the adaptive throttle sets no limit. A session above it waits.
	maxRate = 32 << 20
	// maxCopyBytes limits the estimated bytes of the records in flight, which allows maxRate at a
	// round trip of 250 ms. A message counts as at least minCopyBytes.
	maxCopyBytes = 8 << 20
	minCopyBytes = maxCopyBytes / 64
)

func (r *Repairer) init() {
	r.once.Do(func() {
		r.verified = make([]verification, r.View().Buckets)
		r.wake = wait.NewSignal()
		r.copyWindow = semaphore.NewWeighted(maxCopyBytes)
	})
}

// Run rebuilds Merkle trees and repairs buckets until the context ends.
// While a repair that an operator has requested is running ('unkai repair'), extra passes over its buckets run
// between the full passes.
func (r *Repairer) Run(ctx context.Context) {
	r.init()
	var rebuilder sync.WaitGroup
	rebuilder.Go(func() { r.runTreeRebuilder(ctx) })
	defer rebuilder.Wait()
	// Offset the ticker from the node's other once-per-second loops.
	if wait.Sleep(ctx, passInterval*2/7) != nil {
		return
	}
	tick := time.NewTicker(passInterval)
	defer tick.Stop()
	var lastFullPass time.Time
	for {
		start := time.Now()
		if requested := r.requests.hasRunning(); requested && time.Since(lastFullPass) < passInterval {
			r.runPass(ctx, true /* requestedOnly */, true /* catchingUp */)
		} else if due, catchingUp := r.advanceSchedule(r.View()); due || requested {
			lastFullPass = start
			r.runPass(ctx, false /* requestedOnly */, catchingUp || requested)
		}
		r.finishRequests()
		if r.requests.hasRunning() {
			if wait.Sleep(ctx, requestPause) != nil {
				return
			}
			continue
		}
		if !r.waitForNextPass(ctx, time.Since(start), tick.C) {
			return
		}
		if r.requests.hasRunning() {
			lastFullPass = time.Now() // serve the new request before the next full pass
		}
	}
}

// waitForNextPass pauses in proportion to the time worked, and then waits for the tick. A repair
// request ends the wait early. It returns false if the context has ended.
func (r *Repairer) waitForNextPass(ctx context.Context, worked time.Duration, tick <-chan time.Time) bool {
	waits := []<-chan time.Time{tick}
	if worked > passInterval/10 { // a shorter pause would end long before the tick
		pause := time.NewTimer(r.pauseAfter(worked))
		defer pause.Stop()
		waits = []<-chan time.Time{pause.C, tick}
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

// role is this node's part in the repair of a bucket.
type role uint8

const (
	roleNone role = iota
	roleLeader
	// roleObserver is the role of a slow node that would otherwise lead. It still compares the roots, because a
	// bucket's watermark advances only after the bucket's first replica has found it equal (OnBucketEqual). It runs no
	// session, whose rounds would delay the bucket's clients.
	roleObserver
)

// findRole returns this node's role for a bucket. The order of the replicas ignores the home zones, so that all nodes
// share the work.
//
// A node that becomes slow keeps the buckets of a requested repair, because the next replica may have finished its
// part already. A stalled node does not, because the operator would wait for its report.
func (r *Repairer) findRole(top *topology.View, route *topology.Route, isRequested bool) role {
	view := r.Peers.Load()
	switch {
	case view.Leader(top, topology.Home{}, route, r.Self) == r.Self:
		return roleLeader
	case view.State(r.Self) != nodestate.Slow || !view.IsFirstInLine(top, topology.Home{}, route, r.Self):
		return roleNone
	case isRequested:
		return roleLeader
	}
	return roleObserver
}

// callReplica sends a request about the session's bucket, counts its bytes, and returns the
// response body.
func (s *session) callReplica(ctx context.Context, to kv.NodeID, request []byte) (*wire.Reader, error) {
	reply, err := s.Call(ctx, to, request)
	s.unthrottledBytes.Add(int64(len(request) + len(reply)))
	s.totals.bytes.Add(int64(len(request) + len(reply)))
	return bucketrpc.CheckResponse(reply, err)
}

// memberMask returns the mask of the route's members that are in ids.
func memberMask(route *topology.Route, ids []kv.NodeID) (m quorum.Mask) {
	for i, id := range route.Members {
		if id != 0 && slices.Contains(ids, id) {
			m = m.With(i)
		}
	}
	return m
}
