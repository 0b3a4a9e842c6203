package coordinator

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/errcode"
	"unkai/internal/core/quorum"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/replica"
	"unkai/internal/monitor/activity"
	"unkai/internal/store"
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
	WatchPurges(func(hash uint64))
	AttachValue(c *replica.Call, done func(ok bool))
	PromiseIfAbsent(*replica.Call) bool
}

// Config configures a Coordinator.
type Config struct {
	Self  unkai.NodeID
	Local LocalReplica
	// Prefetch tells the local store which records will be read next. It may be nil.
	Prefetch func([]store.Location)
	// Remote returns another node's replica, or nil if there is no connection to it. A single-node
	// cluster may leave it unset.
	Remote func(unkai.NodeID) Replica
	// Alive reports whether a node appears reachable. If nil, all nodes do.
	Alive func(unkai.NodeID) bool
	// Slow and Stalled are the methods of health.Monitor. They may be nil.
	Slow    func(unkai.NodeID) bool
	Stalled func(unkai.NodeID) bool
	// Turns keeps this node's rounds apart from those of other nodes. If it is nil, they may compete.
	Turns *handover.Table
	// Programs runs the operations of kind command.Run. If it is nil, they are refused.
	Programs command.Interpreter
	// RoundTrip returns the network round trip to a node, or 0 if it is unknown. It may be nil.
	RoundTrip func(unkai.NodeID) time.Duration
	// Full reports whether a node rejects every write that needs more space. Nil: unknown.
	Full func(unkai.NodeID) bool
	// OnNewerTopology is called with a node that has a newer topology. It must not block.
	OnNewerTopology func(unkai.NodeID)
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

// ErrNotReplica means that this node does not store the key's bucket. The operation was not
// attempted.
var ErrNotReplica = errcode.New(errcode.NotReplica, "this node is not a replica of the key")

// ErrNeedsCoordinator means that the replicas of a key differ and that another node, the key's
// coordinator, must resolve them. Only plain reads return it. Nothing was applied.
var ErrNeedsCoordinator = errcode.New(errcode.NeedsCoordinator, "the key is being changed; the read must go to its coordinator")

// ErrTooFewReplicas means that this node reached too few of the key's replicas. Another node may
// reach more. Nothing was applied, unless the status is InDoubt.
var ErrTooFewReplicas = errcode.New(errcode.TooFewReplicas, "too few replicas of the key are reachable")

var processStart = time.Now()

// Uptime returns the time since the process started, on the monotonic clock.
func Uptime() time.Duration { return time.Since(processStart) }

// ErrRequestExpired means that a write request is so old that its sender may have retried it on
// another node. Nothing was applied.
var ErrRequestExpired = errcode.New(errcode.RequestExpired, "the request expired before it was applied")

// Reasons for which an operation fails.
var (
	errTimeout        = errors.New("the replicas did not respond in time")
	errFenced         = errors.New("the replicas have different topologies; try again")
	errContended      = errors.New("another coordinator changed the key concurrently; try again")
	errOutcomeUnknown = errors.New("another coordinator took over before the write was confirmed")
)

// Coordinator runs operations on strong keys. It is safe for concurrent use, but each batch belongs
// to one goroutine.
type Coordinator struct {
	stripes        [4096]stripe // First, so that each stripe is within one cache line
	cfg            Config
	space          ring.Space
	workerPool     sync.Pool
	roundPool      sync.Pool
	quorumCallPool sync.Pool
	reserved       reservation
	wantedBallots  chan unkai.Ballot // See IsReserved
	peerCeiling    atomic.Uint64     // See observeRejection
	fullCache      atomic.Pointer[fullNodes]
	salt           uint64 // Makes the backoff jitter differ between coordinators

	counters counters
}

type counters struct {
	shared, expired, retried, timeouts, prepared, hedged atomic.Int64
}

// Stats counts uncommon events only, so that the fast path does not update a counter that all cores
// share.
type Stats struct {
	Shared   int64 // operations that another operation's round served
	Expired  int64 // expired items replaced by tombstones
	Retried  int64 // rounds retried with a newer epoch or ballot
	Timeouts int64 // operations that timed out
	Prepared int64 // rounds that ran phase 1
	Hedged   int64 // reads sent to extra replicas after a delay
}

// stripe holds the rounds of the keys that hash to it.
type stripe struct {
	sync.Mutex
	numRounds  atomic.Int32 // Length of the rounds list; readable without the lock
	rounds     *round
	ownedKeys  *[ownedPerStripe]ownedKey
	minCounter uint64 // Ballot counters up to this one may have been used for the stripe's keys
	// failedCounter is the highest counter of a proposal that a quorum or the local replica may lack.
	failedCounter uint64
	// laggingKey is the hash of a key whose value a replica lacks. Its next round sends the value.
	laggingKey atomic.Uint64
	_          [8]byte
}

// New returns a coordinator. The cluster's hash space must not change afterwards.
func New(cfg Config) *Coordinator {
	if cfg.OnNewerTopology == nil {
		cfg.OnNewerTopology = func(unkai.NodeID) {}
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
		wantedBallots:  make(chan unkai.Ballot, 1),
		salt:           cfg.Rand(),
		space:          cfg.Topology().Space(),
		workerPool:     sync.Pool{New: func() any { return newWorker() }},
		roundPool:      sync.Pool{New: func() any { return new(round) }},
		quorumCallPool: sync.Pool{New: func() any { return new(quorumCall) }},
	}
	c.reserved.persist = cfg.Reserve
	c.reserved.upTo.Store(cfg.MinCounter)
	if cfg.Local != nil {
		cfg.Local.WatchPurges(c.observePurge)
	}
	return c
}

// ReserveBallot persists that ballot b may have been used.
func (c *Coordinator) ReserveBallot(b unkai.Ballot) error { return c.reserved.reserveBallot(b) }

// Stats returns the current counters.
func (c *Coordinator) Stats() Stats {
	n := &c.counters
	return Stats{
		Shared: n.shared.Load(), Expired: n.expired.Load(), Retried: n.retried.Load(),
		Timeouts: n.timeouts.Load(), Prepared: n.prepared.Load(), Hedged: n.hedged.Load(),
	}
}

// Do runs the operations of b that have no result yet, in order.
func (c *Coordinator) Do(b *unkai.Batch) { c.runBatch(b, nil) }

// EnsureReplicated ensures that the chosen value of each key is stored on a quorum, and during a
// migration on a quorum of both replica sets. It also offers the value to the local replica, which
// can reject it after a competing prepare or when the disk is full. It returns the error of the
// first key that failed; the caller should then retry.
func (c *Coordinator) EnsureReplicated(keys [][]byte) error {
	return c.ensureAll(keys, make([]unkai.Ballot, len(keys)))
}

// EnsureKeyReplicated is EnsureReplicated for one key. It also returns the last ballot that a
// prepare quorum promised during the call, or zero. No member of that quorum has purged a record at
// or above that ballot.
func (c *Coordinator) EnsureKeyReplicated(key []byte) (unkai.Ballot, error) {
	promised := make([]unkai.Ballot, 1)
	err := c.ensureAll([][]byte{key}, promised)
	return promised[0], err
}

func (c *Coordinator) ensureAll(keys [][]byte, promised []unkai.Ballot) error {
	var b unkai.Batch
	for _, k := range keys {
		op := b.Add()
		op.Key, op.NoValue, op.NoBump = k, true, true
	}
	for len(b.Results) < len(b.Ops) {
		c.runBatch(&b, promised)
	}
	for i := range b.Results {
		if err := b.Results[i].Err; err != nil {
			return fmt.Errorf("replicate %q: %w", keys[i], err)
		}
	}
	return nil
}

// runBatch implements Do. If ensure is not nil, it also replicates each key as EnsureReplicated
// does and stores the key's promised ballot in ensure.
func (c *Coordinator) runBatch(b *unkai.Batch, ensure []unkai.Ballot) {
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
		*result = unkai.Result{}
		t.op, t.hash, t.worker, t.result, t.index = op, w.locations[started%prefetchSize].Hash, w, result, started
		if ensure != nil {
			t.ensure = &ensure[first+started]
		}
		started++
		w.pendingTasks++
		if !w.followPendingRead(t) {
			c.startTask(w, t)
		}
		w.nowIsStale = true
	}
	w.flushReads()
	if w.pendingTasks > 0 && !w.waitForTasks(started) {
		return // Rounds may still refer to w, so it must not be reused
	}
	w.releaseBatch()
	c.workerPool.Put(w)
}

const (
	prefetchSize = store.PrefetchSize
	minPrefetch  = 4 // Smallest group worth prefetching
)

// prefetchRecords locates the next keys and prefetches their stripes and records.
func (c *Coordinator) prefetchRecords(w *worker, ops []unkai.Op) {
	top := c.cfg.Topology()
	ops = ops[:min(len(ops), prefetchSize)]
	for i := range ops {
		place := top.Locate(&ops[i])
		w.locations[i] = store.Location{Bucket: place.Bucket, Hash: ops[i].Placement.Hash, Key: ops[i].Key, HeadOnly: !command.NeedsValue(&ops[i])}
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
	s := c.stripeFor(t.hash)
	if t.ensure == nil && command.IsReadOnly(t.op) && (s.numRounds.Load() == 0 || !s.hasRound(t)) && c.startDirectRead(w, t) {
		return
	}
	t.state = taskQueued
	if r := c.joinRound(s, t); r != nil {
		c.leadRound(w, r)
	}
}

func (c *Coordinator) stripeFor(hash uint64) *stripe { return &c.stripes[hash%uint64(len(c.stripes))] }

func (s *stripe) hasRound(t *task) bool {
	s.Lock()
	defer s.Unlock()
	return s.findRound(t) != nil
}

func (s *stripe) findRound(t *task) *round {
	for r := s.rounds; r != nil; r = r.next {
		if r.hash == t.hash && bytes.Equal(r.key, t.op.Key) {
			return r
		}
	}
	return nil
}

func (c *Coordinator) remoteReplica(id unkai.NodeID) Replica {
	if id == 0 || c.cfg.Remote == nil {
		return nil
	}
	return c.cfg.Remote(id)
}

func (c *Coordinator) isAlive(id unkai.NodeID) bool {
	return id != 0 && (c.cfg.Alive == nil || c.cfg.Alive(id))
}

func (c *Coordinator) hasLiveQuorum(route *topology.Route) bool {
	return route.Write.IsMet(c.liveMembers(route))
}

// liveMembers returns the members of a route that appear to be alive.
func (c *Coordinator) liveMembers(route *topology.Route) (m quorum.Mask) {
	for i, id := range route.Members {
		if id == c.cfg.Self || c.isAlive(id) {
			m = m.With(i)
		}
	}
	return m
}

// loadVisibleItem sets item to that of a record, or to the zero Item if it is deleted or flushed. It
// reports whether a flush has hidden an item.
func loadVisibleItem(item *unkai.Item, top *topology.View, key []byte, r *store.Record) (isFlushed bool) {
	isFlushed = top.IsFlushed(key, r.Epoch)
	if isFlushed || r.Tombstone || r.Ballot == 0 {
		*item = unkai.Item{}
		return isFlushed && !r.Tombstone && r.Item.Exists()
	}
	*item = r.Item
	item.CAS = top.VisibleCAS(r.Epoch, r.Item.CAS)
	return false
}

func failureResult(call *replica.Call) unkai.Result {
	switch call.Status {
	case replica.Unknown:
		return unkai.Result{Status: unkai.InDoubt, Err: call.Err}
	case replica.Fenced:
		return unkai.Result{Status: unkai.Failed, Err: errFenced}
	case replica.Rejected:
		return unkai.Result{Status: unkai.Failed, Err: errContended}
	default:
		return unkai.Result{Status: unkai.Failed, Err: call.Err}
	}
}

// WrapTooFewReplicas makes err match ErrTooFewReplicas.
func WrapTooFewReplicas(err error) error { return errcode.Wrap(errcode.TooFewReplicas, err) }

func (q *quorumCall) quorumError() error {
	required := max(q.route.Write.Current.Required, q.minReplicas)
	switch {
	case q.err == nil && q.isAcceptImpossible(q.fenced):
		return WrapTooFewReplicas(errFenced)
	case q.err == nil:
		return errContended
	}
	err := fmt.Errorf("%d of %d replicas are needed: %w", required, q.route.Write.Current.Members.Count(), q.err)
	if errors.Is(q.err, store.ErrFull) {
		return err
	}
	return WrapTooFewReplicas(err)
}
