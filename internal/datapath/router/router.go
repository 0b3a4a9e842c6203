package router

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/hold"
	"unkai/internal/peer"
	"unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/stat"
)

// Coordinator runs all operations of a batch that have no result yet.
type Coordinator interface{ Do(*kv.Batch) }

// Router sends the operations of a batch to the coordinators of their keys, and returns the results in order. A
// read of a strong key can run in this process instead. This file takes a batch through admission control.
// quota.go then limits the memory of its values, and batch.go routes it.
//
// Router implements frontend.Handler. It is safe for concurrent use, but a Batch must not be shared.
type Router struct {
	cfg         Config
	forwarded   atomic.Int64           // See Stats
	retried     atomic.Int64           // See Stats
	fanouts     sync.Pool              // *fanout
	clients     sync.Pool              // *admission.Client, for batches without a sender
	clocks      sync.Map               // kv.NodeID → *remoteClock
	lastWriteID atomic.Uint64          // See fanout.attemptID
	nearestZone atomic.Pointer[string] // Gateways only; nil until a node has been measured
}

// Config configures a Router.
type Config struct {
	// Local is this node's coordinator. In a gateway process, it can only read.
	Local    Coordinator
	Self     kv.NodeID
	Topology func() *topology.View
	// Replica supplies the values that a coordinator then need not send. It is nil in a gateway.
	Replica ValueSource
	// Network connects to the other nodes' coordinators. It may be nil in a single-node cluster.
	Network peer.Network
	Peers   nodestate.Source
	// Timeout applies to each fanout, and excludes the wait for admission. Large values, long batches and distant
	// replicas get more time (fanout.run).
	Timeout time.Duration
	// Gate admits the batches. If it is nil, the router creates one.
	Gate *admission.Gate
	// Holds orders the writes of a batch (order.go). If it is nil, they have no order.
	Holds *hold.Client
	// SlowLog, if set, receives slow operations that their coordinator did not log.
	SlowLog *activity.SlowLog
	// Rand, if not nil, replaces the random number generator.
	Rand func() uint64
}

var errNoReplica = errors.New("none of the key's replicas can be reached, or none completed the operation in time")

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
	r.fanouts.New = func() any { return new(fanout) }
	r.clients.New = func() any { return &admission.Client{Memory: cfg.Gate.Memory.NewConsumer(account.Shared, nil)} }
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

// Report declares the statistics of the router and its admission gate.
func (s Stats) Report(out *stat.Set) {
	out.Add(s.Running).JSON("operations.running").Stats("unkai_operations_running").
		Metric("operations_running", "Client operations in flight.")
	out.Add(s.Waiting).JSON("operations.waiting").
		Metric("admission_waiting", "Batches of requests that wait for admission.")
	out.Add(s.Rejected).JSON("operations.refused").Stats("unkai_operations_refused").
		Metric("operations_refused_total", "Client operations rejected because too many were in flight.")
	out.Add(s.Forwarded).JSON("operations.sent").Stats("unkai_operations_sent").
		Metric("operations_sent_total", "Client operations forwarded to a coordinator on another node.")
	out.Add(s.Retried).JSON("operations.rerouted").Stats("unkai_operations_rerouted").
		Metric("operations_rerouted_total",
			"Client operations sent to another coordinator because the first was unavailable.")
	out.Add(s.IsOverloaded).Metric("overloaded", "1 while requests wait long for admission or are rejected, else 0.")
}

// Do completes at least one of the operations of b that have no result yet; see kv.Batch.Run. No stage below it
// returns a partial result.
func (r *Router) Do(b *kv.Batch) {
	first := len(b.Results)
	if first == len(b.Ops) {
		return
	}
	if isBackground(b) { // The running writes may be waiting for these evictions, so they bypass the gate.
		resetOps(b)
		r.routeOps(r.cfg.Topology(), b)
		return
	}
	// The operations on a group's keys are routed by the group's name,
	// and restoreKeys puts the client's keys back.
	var memberKeys [][]byte
	if top := r.cfg.Topology(); top.HasHashTags() {
		memberKeys = addressGroups(top, b.Ops[first:])
	}
	if sender, ok := b.Sender.(admission.Sender); ok {
		r.runInOrder(sender.Admission(), b)
	} else {
		c := r.clients.Get().(*admission.Client)
		r.runInOrder(c, b)
		c.Reset()
		r.clients.Put(c)
	}
	restoreKeys(b.Ops[first:], memberKeys)
}

// maxRequeues limits how often an operation that another node has rejected waits in this process again.
// During a lasting overload, the client then gets the rejection instead of waiting indefinitely.
const maxRequeues = 2

// admitBatch runs slices of b as the gate admits them, until the first pending operation has a result. It returns the
// holds that it has placed.
func (r *Router) admitBatch(c *admission.Client, b *kv.Batch) (holds []*hold.Hold) {
	gate := r.cfg.Gate
	first, values := len(b.Results), b.Values
	for requeues := 0; len(b.Results) == first; {
		if len(b.Parked) > 0 && !coordinator.IsDeferred(&b.Parked[0]) { // Its coordinator was overloaded
			requeues++
			if requeues > maxRequeues {
				b.Reject(b.Parked[0].Err)
				return holds
			}
		}
		// This pass covers the first n parked results, and their repeated operations need bytes of memory.
		// If no result is parked, n is 0 and the pass runs new operations.
		n, bytes := planRepetition(b.Parked, cmp.Or(b.Room, window))
		// Readers wait for a hold, so a batch under one, its own or its caller's, may overdraw the memory account.
		if !r.reserve(c, bytes, len(holds) > 0 || b.Order == kv.CallerHolding) {
			gate.Clients.Reject(b, admission.ErrNoMemory)
			return holds
		}
		var repeated []int
		var err error
		gate.Clients.Run(c, b, 0 /* age */, func(b *kv.Batch) {
			if b.OnAdmit != nil {
				err = b.OnAdmit()
			}
			if err != nil {
				return
			}
			resetOps(b)
			top := r.cfg.Topology()
			if n == 0 && r.deferBySize(top, b) {
				return
			}
			end := len(b.Ops)
			if n > 0 {
				end = min(end, first+n)
			}
			h, end := r.placeHold(top, b, end)
			if h != nil {
				holds = append(holds, h)
			}
			if n > 0 {
				repeated = r.repeatOps(top, c, b, end-first, bytes)
				return
			}
			b.WithPrefix(end, func(b *kv.Batch) { r.runWithinQuotas(top, c, b) })
			parkResults(b, first)
		})
		if err != nil {
			b.Reject(err)
		}
		if repeated != nil {
			releaseResults(b, func(i int) bool { return slices.Contains(repeated, i) })
		}
		if len(b.Results) == first { // A waiting batch must not keep a grown buffer
			b.Values = values
		}
		c.ChargeValues(len(b.Values) - len(values) + b.ParkedBytes())
	}
	return holds
}

func isBackground(b *kv.Batch) bool { return len(b.Ops) > 0 && b.Ops[0].Background }

// resetOps clears the router's state in the pending operations.
func resetOps(b *kv.Batch) {
	for i := len(b.Results); i < len(b.Ops); i++ {
		op := &b.Ops[i]
		op.Placement.Epoch = 0 // The caller may have changed the key
		op.NoRedirect = false
		op.Quota = 0
	}
}

// Distance returns the round trip to the farthest replica of a key, without queueing.
func (r *Router) Distance(key []byte) time.Duration {
	members := r.cfg.Topology().LocateKey(key, new(kv.Placement)).Route.Members
	return distance.Farthest(members, quorum.FirstN(len(members)), r.cfg.Network.MinRoundTrip)
}

// IsDistant reports whether a key has a replica in another data center, and one round trip can read
// many such keys.
func (r *Router) IsDistant(key []byte) bool {
	top := r.cfg.Topology()
	if r.cfg.Network == nil {
		return false
	}
	roundTrip := r.farthestReplica(top.LocateKey(key, new(kv.Placement)))
	return !distance.IsSimilar(0, roundTrip)
}

// farthestReplica returns the round trip to the farthest replica of a key. It uses the current round trips, whereas
// Distance uses their minimums.
func (r *Router) farthestReplica(place topology.Place) time.Duration {
	members := place.Route.Members
	return distance.Farthest(members, quorum.FirstN(len(members)), r.cfg.Network.RoundTrip)
}
