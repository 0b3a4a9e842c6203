// Package eventual runs operations on always writable keys. Whichever node is asked changes
// what it holds, tells the others, and waits for as many of them as can be reached. Two that
// do so at once lose nothing: their changes stand beside each other; see
// docs/decisions/always-writable-keys.md.
package eventual

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// Peer is what another node holds. Its methods are those of replica.Local.
type Peer interface {
	Merge(*replica.Call) bool
	Fetch(*replica.Call) bool
}

// Config is what a Coordinator needs.
type Config struct {
	Self  unkai.NodeID
	Local *replica.Local // of the buckets that this node holds
	// OpenHintStore opens what keeps changes for buckets that it does not hold, until their replicas
	// have them, up to so many bytes. It is opened when there are always writable keys.
	OpenHintStore func() (store.Engine, error)
	MaxHintBytes  int64
	// Remote leads to another node.
	Remote func(unkai.NodeID) Peer
	Alive  func(unkai.NodeID) bool
	// RoundTrip is the recent round-trip time to a node; 0 or a nil function: unknown.
	RoundTrip func(unkai.NodeID) time.Duration
	// OnNewerTopology hears of a node that knows a newer topology. It must not block.
	OnNewerTopology func(unkai.NodeID)
	Topology        func() *topology.Topology
	Now             func() int64  // milliseconds since 1970
	MaxValue        int           // bytes
	Timeout         time.Duration // for one batch
	// WriteTime is the best estimate of the time, which orders siblings. Now is only a lower bound,
	// and far too low while the clock is not verified. Nil: Now is used.
	WriteTime func() int64
	// OnConflict, if not nil, hears of a read that met several values.
	OnConflict func(key []byte)
	// ReserveBallot makes durable that a ballot may have been used.
	ReserveBallot func(unkai.Ballot) error
	// MinCounter is a counter up to which this node may have used ballots in earlier lives.
	MinCounter uint64
	Log        *slog.Logger
}

// Coordinator is safe for concurrent use; a batch is one goroutine's.
type Coordinator struct {
	cfg     Config
	space   ring.Space
	batches sync.Pool
	buckets []bucket
	watch   watch
	hints   atomic.Pointer[replica.Local] // nil until they are open
	kept    store.Engine                  // them

	running    inFlight
	forgetting []forgetting // by bucket
	moment     atomic.Uint32

	counters counters
}

// bucket is what a node remembers of its changes in one.
type bucket struct {
	equal atomic.Uint64 // when the others were found to hold the same; see watch

	mu     sync.Mutex     // taken under a key's lock; nothing is locked under it
	used   uint64         // the highest counter of them
	since  uint64         // see causal.Law
	keeper *replica.Local // the store that got the last of them: the replica's or the hints'
}

type counters struct{ short, hinted, handed, asked, siblings atomic.Int64 }

// Stats counts what a coordinator did.
type Stats struct {
	UnderReplicated int64 // changes that fewer nodes hold than were wanted, because no more could be reached
	Hinted          int64 // changes that were given to nodes that hold no replica
	HandedOff       int64 // hints that replicas have taken over
	PeerReads       int64 // operations for which the others were asked what they know
	SiblingReads    int64 // reads that met several values
}

// MaxValue is the longest value of an always writable key, in bytes. Its siblings have to fit
// into a message with it, from as many coordinators as a key can have.
const MaxValue = 4 << 20

// New is a coordinator. The hash space of its cluster is fixed from then on.
func New(cfg Config) *Coordinator {
	cfg.MaxValue = min(cfg.MaxValue, MaxValue)
	if cfg.WriteTime == nil {
		cfg.WriteTime = cfg.Now
	}
	top := cfg.Topology()
	c := &Coordinator{cfg: cfg, space: top.Space(), buckets: make([]bucket, top.Buckets), forgetting: make([]forgetting, top.Buckets)}
	c.running.one = make(chan struct{}, 1)
	c.batches.New = func() any { return newBatch(c) }
	// What an earlier process of this node did with a key it may have forgotten.
	since := max(clock(cfg.Now()), cfg.MinCounter)
	for b := range c.buckets {
		c.buckets[b].since = since
	}
	return c
}

// Run does what a coordinator does by itself, from when there are always writable keys until the
// context ends.
func (c *Coordinator) Run(ctx context.Context, members WatermarkClient) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for !c.cfg.Topology().HasNamespaces() || !c.OpenHints() {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
	var all sync.WaitGroup
	all.Go(func() { c.WatchPeers(ctx) })
	all.Go(func() { c.RunHandoff(ctx) })
	all.Go(func() { c.RunWatermarks(ctx, members) })
	all.Wait()
}

// OpenHints opens the hints, and reports whether they are.
func (c *Coordinator) OpenHints() bool {
	if c.hints.Load() != nil {
		return true
	}
	engine, err := c.cfg.OpenHintStore()
	if err != nil {
		c.cfg.Log.Warn("failed to open the hint store; retrying", "err", err,
			"hint", "check the disk's health, free space and permissions; this node stores no hints until the store opens")
		return false
	}
	c.kept = engine
	c.hints.Store(replica.NewHints(engine, c.cfg.Self, c.cfg.Topology, c.cfg.MaxHintBytes))
	return true
}

// Hints are what this node keeps for others; nil: it cannot yet.
func (c *Coordinator) Hints() *replica.Local { return c.hints.Load() }

// Close makes the hints durable. Nothing may run any more.
func (c *Coordinator) Close() error {
	if c.kept == nil {
		return nil
	}
	if err := c.kept.Close(); err != nil {
		return fmt.Errorf("close the hints: %w", err)
	}
	return nil
}

// Stats are the counters at this moment.
func (c *Coordinator) Stats() Stats {
	n := &c.counters
	return Stats{n.short.Load(), n.hinted.Load(), n.handed.Load(), n.asked.Load(), n.siblings.Load()}
}

// OnRecordsDropped says that this node holds nothing of a bucket any more, or that a record of it was
// damaged: what it changes from now on does not continue what it did before.
func (c *Coordinator) OnRecordsDropped(b unkai.Bucket) {
	at := &c.buckets[b]
	at.mu.Lock()
	defer at.mu.Unlock()
	at.since = max(at.since, at.used)
}

// nextDot names the next change of a key that this node makes in keeper, and returns the
// causal.Law.Since for it. The dot is above all that is known of the key, above what the node has
// promised, and above what it may have done before it forgot. So are the counters before it, for
// as many values beside it.
func (c *Coordinator) nextDot(b unkai.Bucket, keeper *replica.Local, seat unkai.Seat, now int64, known *causal.Record, beside int) (dot causal.Dot, since uint64) {
	n := max(clock(now), known.MaxDot().Counter()+1, known.Seen.MaxCounter()+1, c.cfg.Local.PromisedWatermark(b).Counter+1)
	at := &c.buckets[b]
	at.mu.Lock()
	defer at.mu.Unlock()
	if at.keeper != keeper { // the other store has this node's earlier changes
		at.keeper, at.since = keeper, max(at.since, at.used)
	}
	n = max(n, at.since+1) + uint64(beside)
	at.used = max(at.used, n)
	return unkai.MakeBallot(n, seat), at.since
}

// clock is a counter that rises with the clock.
func clock(now int64) uint64 { return coordinator.ClockCounter(now) }
