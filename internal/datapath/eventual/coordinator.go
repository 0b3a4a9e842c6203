package eventual

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
	"unkai/internal/telemetry/stat"
)

// Peer is the replica or hint store of another node. Its methods behave like those of
// replica.Local.
type Peer interface {
	Merge(*replica.Call) bool
	Fetch(*replica.Call) bool
}

// Config configures a Coordinator.
type Config struct {
	Self  kv.NodeID
	Local *replica.Local // This node's replica
	// StoredSize sizes the operations that have a quota. It may be nil.
	StoredSize coordinator.SizeFunc
	// OpenHintStore opens the engine for hints, of which the node stores up to MaxHintBytes. It is
	// called when a namespace is always-writable or is changing its mode, and again after a failure.
	OpenHintStore func() (store.Engine, error)
	MaxHintBytes  int64
	// Remote returns the client for another node.
	Remote func(kv.NodeID) Peer
	Peers  nodestate.Source
	// SlowDisruptions returns a counter that rises when requests start or stop avoiding a slow node, which can
	// change a key's coordinator (slownodes.Monitor.Disruptions). It may be nil.
	SlowDisruptions func() uint32
	// RoundTrip and Silence are the methods of peer.Network. Silence is the time since the last byte from a node
	// arrived. Nil means that the values are unknown.
	RoundTrip func(kv.NodeID) time.Duration
	Silence   func(kv.NodeID) (d time.Duration, connected bool)
	// OnNewerTopology is called with a node that has a newer topology. It must not block.
	OnNewerTopology func(kv.NodeID)
	Topology        func() *topology.View
	Now             func() int64  // Unix milliseconds
	MaxValue        int           // Bytes
	Timeout         time.Duration // The basis for each wait of a batch; it does not limit their sum
	// WriteTime is the best estimate of the time, which orders siblings. Now is only a lower bound,
	// and far too low while the clock is not verified. Nil: Now is used.
	WriteTime func() int64
	// IsStarting, if set, reports whether this node has only just begun to serve. A replica that
	// appears to be down may then only lack a connection.
	IsStarting func() bool
	// OnConflict, if set, is called when a read finds siblings.
	OnConflict func(key []byte)
	// ReserveBallot durably records that a ballot may have been used.
	ReserveBallot func(kv.Ballot) error
	// MinCounter is the highest ballot counter that this node may have used before it restarted.
	MinCounter uint64
	// Rand draws the ID of this process. The default is math/rand.
	Rand func() uint64
	// Retries receives the results of background work. It may be nil.
	Retries *retries.Tracker
	Log     *slog.Logger
}

// Coordinator runs operations on always-writable keys. It is safe for concurrent use, but a Batch
// must not be shared.
type Coordinator struct {
	cfg        Config
	batches    sync.Pool
	buckets    []bucketState
	watch      peerWatch
	order      orderWatch                    // Detects changes to the order of a key's coordinators
	hints      atomic.Pointer[replica.Hints] // Nil until OpenHints succeeds
	hintEngine store.Engine
	handedOff  handedOffContexts // Lets a set replace the hints that this node has delivered
	handoffs   handoffMeter
	rejected   rejectedHints // Delays the hints that a replica found too large to merge

	processID    uint64           // See PromiseResponse.Process
	running      batchTracker     // See purge.AwaitBatches
	awaitedEpoch kv.Epoch         // Of the last AwaitBatches
	watermarks   []watermarkState // Per bucket
	promiseSeq   atomic.Uint32    // Shows whether a replica comparison started after a watermark's promises

	counters counters
}

// bucketState holds what this node must know about its own earlier writes to a bucket.
// This node's records of the bucket include all of its own writes with counters above completeSince.
type bucketState struct {
	verifiedAt atomic.Uint64 // Epoch and disruptionCount of the last comparison that found the replicas identical

	mu            sync.Mutex     // Acquired under a key lock; no lock is acquired under it
	maxCounter    uint64         // Highest counter of this node's writes
	completeSince uint64         // See causal.Env.CompleteSince
	lastStore     *replica.Local // The replica or hint store that received the last write
}

type counters struct{ underReplicated, hinted, handedOff, peerReads, siblingReads atomic.Int64 }

// MaxValue is the maximum value size of an always-writable key, in bytes. A record with several such
// siblings must fit in replica.MaxCausalBytes.
const MaxValue = 4 << 20

const _ = uint64(replica.MaxCausalBytes - 2*MaxValue)

// New returns a Coordinator. The cluster's hash space must not change afterwards.
func New(cfg Config) *Coordinator {
	cfg.MaxValue = min(cfg.MaxValue, MaxValue)
	if cfg.WriteTime == nil {
		cfg.WriteTime = cfg.Now
	}
	if cfg.RoundTrip == nil {
		cfg.RoundTrip = func(kv.NodeID) time.Duration { return 0 }
	}
	if cfg.Silence == nil {
		cfg.Silence = func(kv.NodeID) (time.Duration, bool) { return 0, false }
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.Uint64
	}
	top := cfg.Topology()
	c := &Coordinator{
		cfg: cfg, buckets: make([]bucketState, top.Buckets), watermarks: make([]watermarkState, top.Buckets),
	}
	c.processID = cfg.Rand()
	c.order.current.Store(newCoordinatorOrder(top))
	c.running.waiterSlot = make(chan struct{}, 1)
	c.batches.New = func() any { return newBatch(c) }
	// The store may lack writes that this node made before it restarted.
	since := max(register.ClockCounter(cfg.Now()), cfg.MinCounter)
	for b := range c.buckets {
		c.buckets[b].completeSince = since
	}
	return c
}

// Run runs the background loops until ctx is done. They start once the hint store is open; see
// Config.OpenHintStore.
func (c *Coordinator) Run(ctx context.Context, client WatermarkClient) {
	for !c.cfg.Topology().MayHaveEventualRecords() || !c.OpenHints() {
		if wait.Sleep(ctx, time.Second) != nil {
			return
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { c.WatchPeers(ctx) })
	wg.Go(func() { c.RunHandoff(ctx) })
	wg.Go(func() { c.RunWatermarks(ctx, client) })
	wg.Wait()
}

// OpenHints opens the hint store if necessary, and reports whether it is open.
func (c *Coordinator) OpenHints() bool {
	if c.hints.Load() != nil {
		return true
	}
	engine, err := c.cfg.OpenHintStore()
	c.cfg.Retries.Record(retries.HintStore, 0, err)
	if err != nil {
		c.cfg.Log.Warn("failed to open the hint store; retrying", "err", err,
			"hint", "check the disk's health, free space and permissions; this node stores no hints until the store opens")
		return false
	}
	c.hintEngine = engine
	c.hints.Store(replica.NewHints(engine, c.cfg.Self, c.cfg.Topology, c.cfg.MaxHintBytes))
	return true
}

// Hints returns the hint store, or nil if it is not open yet.
func (c *Coordinator) Hints() *replica.Hints { return c.hints.Load() }

// Close syncs and closes the hint store. No other method may be running.
func (c *Coordinator) Close() error {
	if c.hintEngine == nil {
		return nil
	}
	if err := c.hintEngine.Close(); err != nil {
		return fmt.Errorf("close the hints: %w", err)
	}
	return nil
}

// Report declares the coordinator's statistics.
func (c *Coordinator) Report(out *stat.Set) {
	n := &c.counters
	out.Add(n.underReplicated.Load()).JSON("always_writable.short").Metric("changes_short_total",
		"Writes of always-writable keys that were stored on fewer than W nodes, because no more were reachable.")
	out.Add(n.hinted.Load()).JSON("always_writable.hinted").Metric("hints_given_total",
		"Writes that this node sent to stand-in nodes as hints, because a replica was unreachable.")
	out.Add(n.handedOff.Load()).JSON("always_writable.handed").
		Metric("hints_handed_over_total", "Hints that this node has delivered to their replicas (hinted handoff).")
	out.Add(n.peerReads.Load()).JSON("always_writable.asked") // Operations that fetched the key from other nodes
	out.Add(n.siblingReads.Load()).Stats("kai_unreconciled").Stats("kai_unreconciled_get").Sum("siblings", stat.Total)
	var held store.Stats
	if hints := c.Hints(); hints != nil {
		held = hints.StoreStats()
	}
	out.Add(held.Items+held.Tombstones).JSON("always_writable.hints").
		Metric("hints", "Hints (writes kept for unreachable replicas) that this node stores.")
	out.Add(held.Bytes).JSON("always_writable.hint_bytes").
		Metric("hints_bytes", "Size in bytes of the keys and values in the hints that this node stores.")
}

// OnRecordsDropped must be called when this node drops or loses records of a bucket. Later writes
// then do not claim to have seen the node's earlier writes.
func (c *Coordinator) OnRecordsDropped(b kv.Bucket) {
	state := &c.buckets[b]
	state.mu.Lock()
	defer state.mu.Unlock()
	state.completeSince = max(state.completeSince, state.maxCounter)
}

// nextDot returns the dot for the next write to target, and the bucket's completeSince for that write. The argument
// seen is the highest counter that the key is known to have used. The dot's counter is above seen, above the promised
// watermark, and above the counters of this node's writes that target may lack.
//
// A write can store numSiblings further values (kv.Op.Beside), for example to restore a backup. Their dots take the
// counters just before the returned one, and are above the same bounds.
//
// mayRenew means that the write may create a new version of an existing value, as a touch does. Its counter then has
// the parity of the seat. Otherwise two nodes could renew one value with dots that give their records equal digests,
// and repair would miss the difference.
func (c *Coordinator) nextDot(
	b kv.Bucket, target *replica.Local, seat kv.Seat, now int64, seen uint64, numSiblings int, mayRenew bool,
) (dot causal.Dot, since uint64) {
	n := max(register.ClockCounter(now), seen+1, c.cfg.Local.PromisedWatermark(b).Counter+1)
	state := &c.buckets[b]
	state.mu.Lock()
	defer state.mu.Unlock()
	if state.lastStore != target { // The other store has this node's earlier writes
		state.lastStore = target
		state.completeSince = max(state.completeSince, state.maxCounter)
	}
	// The cap keeps the counter from overflowing the dot. A capped counter may not be above the bounds, but it is never
	// stored: the caller must reserve the dot first, and Config.ReserveBallot fails for a counter this high.
	n = min(max(n, state.completeSince+1), register.MaxCounter) + uint64(numSiblings)
	if mayRenew {
		n = causal.RenewalCounter(n, seat)
	}
	state.maxCounter = max(state.maxCounter, n)
	return kv.MakeBallot(n, seat), state.completeSince
}
