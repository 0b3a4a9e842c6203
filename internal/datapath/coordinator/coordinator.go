package coordinator

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/ring"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/stat"
)

// Replica is one replica of a key. Each method reports whether the call completed synchronously.
// Otherwise the replica notifies Call.Done later; a remote replica does so within a bounded time.
type Replica interface {
	Read(*replica.Call) bool
	Prepare(*replica.Call) bool
	Accept(*replica.Call) bool
}

// LocalReplica is this node's replica. A later Read sees every Accept that has not failed
// synchronously.
type LocalReplica interface {
	Replica
	// WatchPurges sets the function to call when the replica agrees to purge a key's tombstone.
	WatchPurges(func(hash uint64))
	// AttachValue adds the local value to an Accept that omitted it, after another replica reported it missing.
	AttachValue(c *replica.Call, done func(ok bool))
	// PromiseIfAbsent promises the call's ballot in memory for a key without a value. It reports whether it did.
	PromiseIfAbsent(*replica.Call) bool
}

// Config configures a Coordinator.
type Config struct {
	Self  kv.NodeID
	Local LocalReplica
	// StoredSize sizes the operations that need a round. It may be nil.
	StoredSize SizeFunc
	// Prefetch tells the local store which records will be read next. It may be nil.
	Prefetch func([]store.Location)
	// Remote returns another node's replica, or nil if there is no connection to it. A gateway, which runs no rounds,
	// and a single-node cluster may leave it unset.
	Remote func(kv.NodeID) Replica
	// SendReads sends direct reads to another node; see replica.Remotes.SendReads. A single-node cluster may leave it
	// unset.
	SendReads func(*replica.Reads)
	// NewAccepts starts a message that the accepts of a batch share; see replica.Remotes.NewAccepts. If it is nil, each
	// goes to Remote.
	NewAccepts func(kv.NodeID) *replica.Accepts
	Peers      nodestate.Source
	// Turns keeps this node's rounds apart from those of other nodes. If it is nil, they may compete.
	Turns *handover.Table
	// Programs runs the operations of kind kv.Program. If it is nil, they are refused.
	Programs command.Interpreter
	// OnGroupSize is called when an operation changes a group's record, with its sizes in bytes. The change
	// may still fail. It may be nil.
	OnGroupSize func(name []byte, hash uint64, oldSize, size int)
	// RoundTrip returns the network round trip to a node, or 0 if it is unknown. It may be nil.
	RoundTrip func(kv.NodeID) time.Duration
	// OnNewerTopology is called with a node that has a newer topology. It must not block.
	OnNewerTopology func(kv.NodeID)
	Topology        func() *topology.View
	Now             func() int64  // Unix milliseconds
	MaxValue        int           // bytes
	Timeout         time.Duration // for one batch, plus TimeoutRoundTrips
	// MinCounter is the highest ballot counter that this node may have used before it restarted.
	// Reserve persists a new upper bound on the counters in use. It may be nil if the node never
	// restarts.
	MinCounter uint64
	Reserve    func(counter uint64) error
	// Rand seeds the jitter of the retry backoff. The default is math/rand.
	Rand func() uint64
	// SlowLog records slow operations. It may be nil.
	SlowLog *activity.SlowLog
}

var processStart = time.Now()

// Uptime returns the time since the process started, on the monotonic clock.
func Uptime() time.Duration { return time.Since(processStart) }

// Coordinator runs operations on strong keys. It is safe for concurrent use, but each batch belongs
// to one goroutine.
//
// Do turns each operation into a task. A plain read goes directly to the replicas (direct_read.go), unless its key has
// a driver. Any other task queues for its key's next round (driver.go). A direct read that finds no chosen version, or
// changes the item, needs a round too. A gateway's Coordinator has no local replica, and serves only direct reads.
type Coordinator struct {
	stripes        [numStripes]stripe // First, so that each stripe is within one cache line
	cfg            Config
	space          ring.Space
	workerPool     sync.Pool
	driverPool     sync.Pool
	quorumCallPool sync.Pool
	messagePool    sync.Pool
	reserved       reservation
	wantedBallots  chan kv.Ballot // See IsReserved
	peerCeiling    atomic.Uint64  // See observeRejection
	salt           uint64         // Makes the backoff jitter differ between coordinators

	counters counters
}

// numStripes is large, so that the keys of concurrent operations rarely share a stripe.
const numStripes = 4 * replica.NumKeyLocks

type counters struct {
	shared, expired, retried, timeouts, prepared, hedged atomic.Int64
}

// New returns a coordinator. The cluster's hash space must not change afterwards.
func New(cfg Config) *Coordinator {
	if cfg.OnNewerTopology == nil {
		cfg.OnNewerTopology = func(kv.NodeID) {}
	}
	if cfg.Reserve == nil {
		cfg.Reserve = func(uint64) error { return nil }
	}
	if cfg.SlowLog == nil {
		cfg.SlowLog = new(activity.SlowLog)
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.Uint64
	}
	c := &Coordinator{
		cfg:            cfg,
		wantedBallots:  make(chan kv.Ballot, 1),
		salt:           cfg.Rand(),
		space:          cfg.Topology().Space(),
		workerPool:     sync.Pool{New: func() any { return newWorker() }},
		driverPool:     sync.Pool{New: func() any { return new(driver) }},
		quorumCallPool: sync.Pool{New: func() any { return new(quorumCall) }},
		messagePool:    sync.Pool{New: func() any { return new(readMessage) }},
	}
	for i := range c.stripes {
		c.stripes[i].memory = round.NewMemory(cfg.MinCounter)
	}
	c.reserved.persist = cfg.Reserve
	c.reserved.upTo.Store(cfg.MinCounter)
	if cfg.Local != nil {
		cfg.Local.WatchPurges(c.observePurge)
	}
	return c
}

// Report declares the coordinator's statistics.
func (c *Coordinator) Report(out *stat.Set) {
	n := &c.counters
	out.Add(n.shared.Load()).JSON("rounds.shared").Stats("unkai_rounds_shared").Sum("shared", stat.Total).
		Metric("operations_shared_total", "Operations that shared a consensus round with another operation on the same key.")
	out.Add(n.expired.Load()).JSON("rounds.expired").Stats("reclaimed").Info("Stats", "expired_keys").
		Sum("expired", stat.Total).Metric("items_expired_total", "Expired items that this node found and removed.")
	out.Add(n.retried.Load()).JSON("rounds.retried").
		Metric("rounds_retried_total", "Consensus rounds retried because of a newer topology or ballot.")
	out.Add(n.timeouts.Load()).JSON("rounds.timeouts").Stats("unkai_timeouts").Sum("timeouts", stat.Total).
		Metric("operations_timeout_total", "Operations that timed out at this node's coordinator.")
	out.Add(n.prepared.Load()).JSON("operations.prepared").StatsIn("cluster", "rounds_prepared").
		Metric("rounds_prepared_total", "Consensus rounds that needed a Paxos prepare phase.")
	out.Add(n.hedged.Load()).JSON("operations.hedged").StatsIn("cluster", "reads_hedged").
		Metric("reads_hedged_total", "Reads sent to more replicas than the read quorum requires (hedged reads).")
	out.Add(c.BallotsUsed()).JSON("rounds.ballots_used").Metric("ballots_used_ratio",
		"Fraction of the ballot counters that this node has used. At 1, it stores no more values.")
}

// Do runs the operations of b that have no result yet. Those on one key take effect in order, and those on
// different keys run concurrently.
func (c *Coordinator) Do(b *kv.Batch) { c.runBatch(b, nil) }

// EnsureReplicated ensures that the chosen value of each key is stored on a quorum, and during a
// migration on a quorum of both replica sets. It also offers the value to the local replica, which
// can reject it after a competing prepare or when the disk is full. It returns the error of the
// first key that failed; the caller should then retry.
func (c *Coordinator) EnsureReplicated(keys [][]byte) error {
	return c.ensureAll(keys, make([]kv.Ballot, len(keys)))
}

// EnsureKeyReplicated is EnsureReplicated for one key. It also returns the last ballot that a
// prepare quorum promised during the call, or zero. No member of that quorum has purged a record at
// or above that ballot.
func (c *Coordinator) EnsureKeyReplicated(key []byte) (kv.Ballot, error) {
	promised := make([]kv.Ballot, 1)
	err := c.ensureAll([][]byte{key}, promised)
	return promised[0], err
}

func (c *Coordinator) ensureAll(keys [][]byte, promised []kv.Ballot) error {
	var b kv.Batch
	for _, k := range keys {
		*b.Add() = kv.Op{Kind: kv.Get, Key: k, NoValue: true, NoBump: true}
	}
	c.runBatch(&b, promised)
	for i := range b.Results {
		if err := b.Results[i].Err; err != nil {
			return fmt.Errorf("replicate %q: %w", keys[i], err)
		}
	}
	return nil
}

// runBatch implements Do. If promised is not nil, it also replicates each key as EnsureReplicated
// does and stores the key's promised ballot there.
func (c *Coordinator) runBatch(b *kv.Batch, promised []kv.Ballot) {
	first := len(b.Results)
	n := len(b.Ops) - first
	if n <= 0 {
		return
	}
	w := c.workerPool.Get().(*worker)
	w.startBatch(c, b, n)
	b.Results = slices.Grow(b.Results, n)[:first+n]
	started := 0
	for started < n {
		if started%prefetchSize == 0 {
			c.prefetchRecords(w, b.Ops[first+started:])
		}
		t, op := &w.tasks[started], &b.Ops[first+started]
		result := &b.Results[first+started]
		*result = kv.Result{}
		t.op = op
		t.result = result
		t.worker = w
		t.hash = w.locations[started%prefetchSize].Hash
		t.index = started
		if promised != nil {
			t.promised = &promised[first+started]
		}
		started++
		w.pendingTasks++
		// A driver's queue does not order direct reads. If an earlier one of this batch is in flight for the
		// same key, t starts after it instead (read_order.go).
		if !w.followPendingRead(t) {
			c.startTask(w, t)
		}
		w.nowIsStale = true
	}
	w.flushMessages()
	isPending := w.pendingTasks > 0 || w.pendingResponses > 0
	if isPending && !w.waitForTasks(started) {
		return // Rounds and messages may still refer to w, so it must not be reused
	}
	w.releaseBatch()
	c.workerPool.Put(w)
}

const (
	prefetchSize = store.PrefetchSize
	minPrefetch  = 4 // Fewest operations worth prefetching
)

// prefetchRecords locates the next keys and prefetches their stripes and records.
func (c *Coordinator) prefetchRecords(w *worker, ops []kv.Op) {
	top := c.cfg.Topology()
	ops = ops[:min(len(ops), prefetchSize)]
	for i := range ops {
		place := top.Locate(&ops[i])
		w.locations[i] = store.Location{
			Bucket: place.Bucket, Hash: ops[i].Placement.Hash, Key: ops[i].Key, HeadOnly: !command.NeedsValue(&ops[i]),
		}
		// This saves 3% of the CPU time of pipelined gets from the memory store.
		store.PrefetchLines(unsafe.Pointer(c.stripeFor(ops[i].Placement.Hash)), 1)
	}
	if c.cfg.Prefetch != nil && len(ops) >= minPrefetch {
		c.cfg.Prefetch(w.locations[:len(ops)])
	}
	for i := range ops {
		w.locations[i].Key = nil // A pooled worker must not retain the caller's buffer
	}
}

// startTask starts an operation as a direct read if possible, and otherwise queues it for a round.
func (c *Coordinator) startTask(w *worker, t *task) {
	isPlainRead := t.promised == nil && command.IsReadOnly(t.op)
	if isPlainRead && !c.stripeFor(t.hash).hasDriver(t) && w.startDirectRead(t) {
		return
	}
	c.queueTask(w, t)
}

// queueTask runs an operation in its key's next round, unless the budget defers it.
// joinRound returns the driver if t starts a round. This worker must then run that round.
func (c *Coordinator) queueTask(w *worker, t *task) {
	size, ok := w.budget.Admit(t.op, c.cfg.StoredSize)
	if !ok {
		w.completeRead(t, w.budget.Defer(t.op, size))
		return
	}
	t.covered = size
	t.state = taskQueued
	if d := c.joinRound(c.stripeFor(t.hash), t); d != nil {
		c.leadDriver(w, d)
	}
}

func (c *Coordinator) remoteReplica(id kv.NodeID) Replica {
	if id == 0 || c.cfg.Remote == nil {
		return nil
	}
	return c.cfg.Remote(id)
}
