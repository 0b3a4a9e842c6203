package router

import (
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/distance"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/monitor/activity"
	"unkai/internal/peer"
)

// Coordinator runs at least one of the operations of a batch that have no result yet.
type Coordinator interface{ Do(*unkai.Batch) }

// Router implements frontend.Handler. It is safe for concurrent use, but a Batch must not be
// shared.
type Router struct {
	cfg         Config
	classify    func(unkai.NodeID) nodeState
	failures    failureHistory
	forwarded   atomic.Int64
	retried     atomic.Int64
	stopped     atomic.Bool
	fanouts     sync.Pool              // *fanout
	clocks      sync.Map               // unkai.NodeID → *remoteClock
	lastWriteID atomic.Uint64          // See fanout.attemptID
	nearestZone atomic.Pointer[string] // Gateways only; nil until a node has been measured
}

// Config configures a Router.
type Config struct {
	// Local is this node's coordinator. In a gateway process, it can only read.
	Local    Coordinator
	Self     unkai.NodeID
	Topology func() *topology.View
	// Replica supplies the values that a coordinator then need not send. It is nil in a gateway.
	Replica ValueSource
	// Network connects to the other nodes' coordinators. It may be nil in a single-node cluster.
	Network peer.Network
	// Slow reports whether to prefer other nodes to a node, which may be this one. It may be nil.
	Slow func(unkai.NodeID) bool
	// Timeout applies to each batch.
	Timeout time.Duration
	// Gate admits the batches. If it is nil, the router creates one.
	Gate *admission.Gate
	// SlowLog, if set, receives slow operations that their coordinator did not log.
	SlowLog *activity.SlowLog
	// Rand, if not nil, replaces the random number generator.
	Rand func() uint64
}

// Errors for operations that were not applied.
var (
	errStopped   = errors.New("this node is stopping; use another")
	errNoReplica = errors.New("none of the key's replicas can be reached, or none completed the operation in time")
)

// New returns a Router.
func New(cfg Config) *Router {
	if cfg.SlowLog == nil {
		cfg.SlowLog = new(activity.SlowLog)
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.Uint64
	}
	if cfg.Gate == nil {
		cfg.Gate = admission.New(admission.Config{Timeout: cfg.Timeout})
	}
	r := &Router{cfg: cfg}
	r.classify = r.classifyNode
	r.lastWriteID.Store(cfg.Rand())
	return r
}

// Stats holds a Router's counters. They omit background operations.
type Stats struct {
	admission.Stats
	Forwarded int64 // Operations sent to other nodes
	Retried   int64 // Times that another node failed to run an operation, causing a retry
}

// Stats returns the current counters.
func (r *Router) Stats() Stats {
	return Stats{r.cfg.Gate.Stats(), r.forwarded.Load(), r.retried.Load()}
}

// Stop makes the router reject new batches. Running batches continue.
func (r *Router) Stop() { r.stopped.Store(true) }

// Do completes at least one of the operations of b that have no result yet.
func (r *Router) Do(b *unkai.Batch) {
	if r.stopped.Load() {
		b.Reject(errStopped)
		return
	}
	// Only a batch with a Room limit returns while it holds results, to let its caller free the values.
	for first := len(b.Results); first < len(b.Ops) && (len(b.Results) == first || len(b.Held) > 0 && b.Room == 0); {
		if isBackground(b) { // The running writes may be waiting for these evictions, so they bypass the gate.
			r.runBatch(b)
			continue
		}
		r.admitBatch(b)
		r.failures.recordResults(b.Results[first:])
	}
}

// maxRequeues limits how often operations that another node has rejected wait in this process again.
const maxRequeues = 2

// admitBatch runs a slice of b when the gate admits it. Another node lets a burst wait only briefly, so
// a slice that it rejects completely waits here instead.
func (r *Router) admitBatch(b *unkai.Batch) {
	first := len(b.Results)
	for requeues := 0; ; requeues++ {
		r.cfg.Gate.Clients.Run(b, 0, r.runBatch)
		if requeues == maxRequeues || len(b.Held) > 0 || !areRejectedRemotely(b.Results[first:]) {
			return
		}
		b.Results = b.Results[:first]
	}
}

func areRejectedRemotely(results []unkai.Result) bool {
	for i := range results {
		if res := &results[i]; res.Status != unkai.Failed || res.Err == nil || !isOverload(res.Err) || res.Err == admission.ErrOverloaded { //nolint:errorlint // Only a local rejection is identical
			return false
		}
	}
	return len(results) > 0
}

func isBackground(b *unkai.Batch) bool { return len(b.Ops) > 0 && b.Ops[0].Background }

// runBatch completes or defers at least one pending operation of a batch that Do has admitted.
func (r *Router) runBatch(b *unkai.Batch) {
	for i := len(b.Results); i < len(b.Ops); i++ {
		b.Ops[i].Placement.Epoch = 0 // The caller may have changed the key
		b.Ops[i].NoRedirect = false
	}
	top := r.cfg.Topology()
	if len(top.Nodes) == 1 && top.Nodes[0].ID == r.cfg.Self && len(b.Held) == 0 {
		clearQuotas(b.Ops[len(b.Results):]) // The cluster may have shrunk since the previous call
		r.cfg.Local.Do(b)
	} else {
		r.routeBatch(top, b)
	}
}

// Distance returns the round trip to the farthest replica of a key, without queueing.
func (r *Router) Distance(key []byte) time.Duration {
	members := r.cfg.Topology().LocateKey(key, new(unkai.Placement)).Route.Members
	return distance.Farthest(members, quorum.FirstN(len(members)), r.cfg.Network.MinRoundTrip)
}

// IsDistant reports whether a key has a replica in another data center, and one round trip can read
// many such keys.
func (r *Router) IsDistant(key []byte) bool {
	top := r.cfg.Topology()
	return r.cfg.Network != nil && top.SupportsReadQuotas() && !distance.IsSimilar(0, r.farthestReplica(top.LocateKey(key, new(unkai.Placement))))
}

// farthestReplica returns the round trip to the farthest replica of a key.
func (r *Router) farthestReplica(place topology.Place) time.Duration {
	members := place.Route.Members
	return distance.Farthest(members, quorum.FirstN(len(members)), r.cfg.Network.RoundTrip)
}
