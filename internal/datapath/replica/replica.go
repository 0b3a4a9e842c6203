package replica

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// Local is the replica in this process. It is safe for concurrent use, but a Call must not be
// shared.
//
// For a strong key, it is the Paxos acceptor: Read, Prepare and Accept apply the rules of package register
// to the stored record. Each call first passes the epoch fence (admitCall). eventual.go has the calls for
// always-writable keys, and the package comment lists the steps of a write and the lock order.
type Local struct {
	// Observer is optional. It must be set before the first call.
	Observer Observer

	// These parts follow the replica's writes.
	Trees   *Trees
	Sweeps  *sweep.Schedule
	Corrupt CorruptSet

	engine             store.Engine
	self               kv.NodeID
	topology           func() *topology.View
	locks              [NumKeyLocks]keyLock
	dropping           []atomic.Bool   // Per bucket: Drop is running, or Checkpoint has run
	droppedEpochs      []atomic.Uint32 // Per bucket: the route's ChangedEpoch when Drop last succeeded
	drainedEpoch       atomic.Uint64   // Epoch in which Drop last called WaitForInFlight
	promisedWatermarks []atomic.Uint64 // Per bucket, encoded as a ballot
	watermarkLock      chan struct{}   // Held during an fsync, where a mutex would stop a simulation's clock
	missedWrites       atomic.Uint32   // See MissedWrites
	scanned            scanCounters
	counters           counters
	crowded            crowdedKeys
	hints              *Hints               // Set if the records are hints
	backgroundReads    *semaphore.Weighted  // One unit for each goroutine of long_reads.go
	stopReads          sync.Once            // Takes all units and never releases them
	onPurge            func(hash uint64)    // See WatchPurges
	isReserved         func(kv.Ballot) bool // See EnableVolatilePromises
}

// Observer is notified of accesses to single keys. Its methods must not block or keep their arguments.
type Observer interface {
	// OnRead reports that a client's read has found an item. One replica reports each read, if the
	// cluster has namespaces.
	OnRead(hash uint64, key []byte)
	// OnWrite reports a new item or tombstone.
	OnWrite(b kv.Bucket, hash uint64, key []byte, rec store.Record)
}

// keyLock makes reading a record, writing it and updating the Merkle tree atomic. It is padded to a
// cache line. See the package comment for the lock order.
type keyLock struct {
	sync.Mutex
	promises register.VolatilePromises // Of the keys that share this lock; see volatile.go
	_        [24]byte
}

type counters struct{ fenced, purged atomic.Int64 }

// Stats counts calls fenced for their epoch, and purged records.
type Stats struct{ Fenced, Purged int64 }

// New returns the replica of node self, which stores its records in engine.
func New(engine store.Engine, self kv.NodeID, top func() *topology.View) *Local {
	buckets := top().Buckets
	r := &Local{
		Sweeps:             sweep.NewSchedule(engine, top),
		engine:             engine,
		self:               self,
		topology:           top,
		dropping:           make([]atomic.Bool, buckets),
		droppedEpochs:      make([]atomic.Uint32, buckets),
		promisedWatermarks: make([]atomic.Uint64, buckets),
		backgroundReads:    semaphore.NewWeighted(maxBackgroundReads),
		watermarkLock:      make(chan struct{}, 1),
	}
	r.Trees = &Trees{replica: r, buckets: make([]tree, buckets)}
	return r
}

// Stats returns the current counters.
func (r *Local) Stats() Stats {
	c := &r.counters
	return Stats{c.fenced.Load(), c.purged.Load()}
}

// MissedWrites counts the writes of always writable keys that the store rejected. Other replicas
// may have accepted them. The count changes before the call gets its response.
func (r *Local) MissedWrites() uint32 { return r.missedWrites.Load() }

// admitLookup repeats admitCall if a lookup has found no value. The sweeper takes no key lock, so it may
// have purged a record that a later epoch has flushed.
// A caller in the earlier epoch must be fenced, because it would treat the key as absent.
func (r *Local) admitLookup(c *Call, f *store.ReadResult) bool {
	return f.Record.Ballot != 0 || r.admitCall(r.topology(), c)
}

// Read reads a key's record. It reports whether the call has completed; if not, c.Done is notified
// later. The returned record is durable, unless c.AllowUnsynced is set.
func (r *Local) Read(c *Call) bool {
	c.startOn(r)
	top := r.topology()
	if !r.admitCall(top, c) {
		return true
	}
	start := len(c.Buf)
	f := &c.Found
	buf, err := r.loadRecord(c)
	if err != nil {
		if errors.Is(err, store.ErrCorrupt) && !r.Corrupt.hasKey(c.Bucket, c.Key) {
			r.CheckRecord(c.Bucket, c.Hash, c.Key)
		}
		return c.completeWith(Failed, fmt.Errorf("read: %w", err))
	}
	// c.Causal is nil for a strong key. If the record of such a key has causal metadata, it is a leftover.
	if c.Causal == nil && !r.admitLookup(c, f) {
		return true
	}
	if c.Causal == nil && f.CausalMetaLen > 0 {
		*f, buf = hideLeftover(f), buf[:start]
	}
	if c.omitsValue() {
		f.Record.Item.Value, buf = nil, c.Buf
	}
	c.Buf = buf
	c.HighestBallot = registerState(f, r.engine.MinBallot(c.Bucket)).Promised
	isObserved := top.HasNamespaces() && c.Access != store.NoAccess && r.Observer != nil
	if isObserved && f.Record.Item.Exists() {
		r.Observer.OnRead(c.Hash, c.Key)
	}
	if !f.Unsynced || c.AllowUnsynced {
		c.Status = OK
		return true
	}
	if !c.chargeValue(len(buf) - start) {
		return true
	}
	// The call completes after the fsync, and the caller reuses its buffer before then. Copy the
	// value.
	copied := append([]byte(nil), buf[start:]...)
	c.Found.Record.Item.Value = copied
	c.Buf = copied
	if f.CausalMetaLen > 0 && len(copied) > 0 {
		n := len(copied) - f.CausalMetaLen
		c.Found.Record.Item.Value = copied[:n:n]
		c.Found.Record.CausalMeta = copied[n:]
	}
	return r.awaitDurable(c, (*readCallback)(c))
}

// tightLimit is the Call.MaxValueLen below which a read looks up the size first. Its sender then lacks memory, so
// many reads are likely to find large values at the same time.
const tightLimit = 64 << 10

// loadRecord reads a record into c.Found, and returns c.Buf with the value appended.
// It reads only the head if the caller wants no value, if the value exceeds c.MaxValueLen, or if the caller already has
// this version of the value (c.ValueOf).
func (r *Local) loadRecord(c *Call) (buf []byte, err error) {
	isTight := c.MaxValueLen > 0 && c.MaxValueLen < tightLimit
	if c.NoValue || isTight || !c.ValueOf.IsZero() {
		c.Found, err = r.engine.Head(c.Bucket, c.Hash, c.Key)
		// Only a read of the value records an access. Access times are in seconds, so a caller that already has the
		// value still causes one such read per second.
		isRecorded := c.Access == store.NoAccess || (c.Found.Fetched && c.Found.LastAccess == uint32(c.Access))
		isHeadEnough := c.NoValue || c.exceedsLimit() || (c.HasKnownValue() && isRecorded)
		if err != nil || isHeadEnough {
			return c.Buf, err
		}
	}
	c.Found, buf, err = r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, c.Access)
	return buf, err
}

func (c *Call) exceedsLimit() bool { return c.MaxValueLen > 0 && c.Found.ValueLen > c.MaxValueLen }

func (c *Call) omitsValue() bool { return c.exceedsLimit() || c.HasKnownValue() }

// PeekSize returns the bytes that a read of a key would load, or 0 if the record is unreadable.
func (r *Local) PeekSize(b kv.Bucket, hash uint64, key []byte) int {
	f, err := r.engine.Head(b, hash, key)
	if err != nil { // The read reports it
		return 0
	}
	return f.ValueLen + f.CausalMetaLen
}

// awaitDurable calls done when the record of c's key is durable. It reports whether the call has
// completed.
func (r *Local) awaitDurable(c *Call, done store.WriteCallback) bool {
	c.stage.Store(stageStarted)
	c.write = store.Write{Bucket: c.Bucket, Hash: c.Hash, Key: c.Key, Callback: done}
	r.engine.Barrier(&c.write)
	return c.isDoneOrDefer()
}

// Prepare is Paxos phase 1: it promises c.Ballot and returns the previously accepted record. It
// reports whether the call has completed; if not, c.Done is notified once the promise is durable. With
// c.IsNewKey, the promise may stay in memory (volatile.go).
func (r *Local) Prepare(c *Call) bool { return r.retryOnConflict(c, (*Local).tryPrepare) }

// Accept is Paxos phase 2: it accepts c.Item at c.Ballot. It reports whether the call has
// completed; if not, c.Done is notified later. It copies the key and value before it returns.
func (r *Local) Accept(c *Call) bool { return r.retryOnConflict(c, (*Local).tryAccept) }

// conflictRetries limits the retries of a write whose old record a sweep purged concurrently. The key lock
// excludes other writes, so a second conflict is already rare.
// After the last retry, the call fails with store.ErrConflict.
const conflictRetries = 8

// retryOnConflict runs change, and repeats it if the stored record changed between its read and its write.
// It reports whether the call has completed.
func (r *Local) retryOnConflict(c *Call, change func(*Local, *Call) bool) bool {
	start := len(c.Buf)
	for try := 0; ; try++ {
		c.startOn(r)
		c.Buf = c.Buf[:start]
		done := change(r, c)
		hasConflict := done && c.Status == Failed && errors.Is(c.Err, store.ErrConflict)
		if !hasConflict || try == conflictRetries {
			return done
		}
	}
}

func (r *Local) tryPrepare(c *Call) bool {
	l := r.lockKey(c)
	if !r.admitChange(c, topology.Strong, false /* isReplay */) {
		l.Unlock()
		return true
	}
	start := len(c.Buf)
	f, buf, err := r.readForPrepare(c)
	if err != nil {
		_ = r.Corrupt.checkReplaceable(c, err) // Only marks the key: a promise needs the accepted value, which is lost
		l.Unlock()
		return c.completeWith(Failed, fmt.Errorf("prepare: %w", err))
	}
	if !r.admitLookup(c, &f) {
		l.Unlock()
		return true
	}
	c.Found, c.Buf = f, buf
	if f.CausalMetaLen > 0 {
		c.Found, c.Buf = hideLeftover(&f), buf[:start]
	}
	c.MinBallot = r.engine.MinBallot(c.Bucket)
	s, ok := l.promises.Apply(c.Key, registerState(&c.Found, c.MinBallot)).Prepare(c.Ballot)
	if !ok {
		l.Unlock()
		return r.rejectBallot(c, s.Promised)
	}
	c.HighestBallot = s.Promised
	if c.IsNewKey && r.canPromiseInMemory(c, &f) {
		l.promises.Promise(c.Key, c.Ballot)
		l.Unlock()
		return c.completeWith(OK, nil)
	}
	if !c.chargeValue(len(c.Found.Record.Item.Value)) {
		l.Unlock()
		return true
	}
	rec := c.Found.Record
	rec.Promise = s.Promised
	c.write = store.Write{Record: rec, Fetched: f.Fetched, LastAccess: f.LastAccess}
	if c.IsValueOmitted() || r.canKeepValue(c, &f) {
		c.write.KeepValue = true
		c.write.Record.Item.Value = nil
	}
	return r.writeAndUnlock(c, l, &f)
}

// tryAccept is one try of Accept. It also promises c.NextBallot, unless that is 0. It has three special cases:
//
//   - A conditional accept requires that the replica still holds the value of ballot c.Base, or none if that is 0.
//   - With c.ValueOf, the request omits the value or has only a patch. The replica must have that version.
//   - A corrupt record is replaced only in a later epoch than that of its detection, because no lost promise
//     belongs to such an epoch (corrupt.go).
func (r *Local) tryAccept(c *Call) bool {
	l := r.lockKey(c)
	if !r.admitChange(c, topology.Strong, false /* isReplay */) {
		l.Unlock()
		return true
	}
	f, err := r.engine.Head(c.Bucket, c.Hash, c.Key)
	isConditional := c.IsConditional || c.IsNewKey
	restore := err != nil && r.Corrupt.checkReplaceable(c, err) && !isConditional // A corrupt record meets no condition
	if err != nil && !restore {
		l.Unlock()
		return c.completeWith(Failed, fmt.Errorf("accept: %w", err))
	}
	if isConditional && !r.admitLookup(c, &f) {
		l.Unlock()
		return true
	}
	minBallot := r.engine.MinBallot(c.Bucket)
	if restore {
		minBallot = 0 // Applies only to keys without a record
	}
	if invariants.Enabled {
		checkRepeatedBallot(c, &f)
	}
	old := l.promises.Apply(c.Key, registerState(&f, minBallot))
	s, ok := old.Accept(c.Ballot, c.NextBallot)
	if isConditional {
		s, ok = old.AcceptOnto(c.Base, c.Ballot, c.NextBallot)
	}
	if !ok {
		l.Unlock()
		// A conditional accept can fail although the promise is below its ballot. The response then reports that
		// ballot, because a lower one would not make the coordinator retry.
		return r.rejectBallot(c, max(old.Promised, c.Ballot))
	}
	c.HighestBallot = s.Promised
	if s == old { // A duplicate request, but the first write may not be durable yet
		l.Unlock()
		return r.awaitDurable(c, (*writeCallback)(c))
	}
	keepValue, patch, ok := r.resolveValue(c, &f, restore)
	if !ok {
		l.Unlock()
		return c.completeWith(Failed, ErrValueMissing)
	}
	w := &c.write
	*w = store.Write{} // The compiler would build a larger literal elsewhere, and then copy it
	w.Record.Ballot = s.Accepted
	w.Record.Promise = s.Promised
	w.Record.Epoch = c.Epoch
	w.Record.Tombstone = !c.Item.Exists()
	w.Record.Item = c.Item
	w.KeepValue = keepValue
	w.Patch = patch
	w.ReplaceCorrupt = restore
	w.Fetched = c.Fetched
	w.LastAccess = c.Accessed
	return r.writeAndUnlock(c, l, &f)
}

// writeAndUnlock replaces record f with the one in c.write, updates the Merkle tree and releases l.
// It reports whether the call has completed.
func (r *Local) writeAndUnlock(c *Call, l *keyLock, f *store.ReadResult) bool {
	w := &c.write
	w.Bucket = c.Bucket
	w.Hash = c.Hash
	w.Key = c.Key
	w.ExpectedBallot = f.Record.Ballot
	w.ExpectedPromise = f.Record.Promise
	w.UseReserve = w.UseReserve || c.Reserved
	w.Callback = (*writeCallback)(c)
	// Copy what is needed later, because the engine will own w.
	rec := w.Record
	valueLen := len(rec.Item.Value)
	restore := w.ReplaceCorrupt
	if w.KeepValue {
		valueLen = f.ValueLen
	} else if f.ValueLen > len(f.Record.Item.Value) && r.Corrupt.Count() > 0 {
		// f was read without its value, so the read has not noticed if that is corrupt. Replacing a value that is known
		// to be corrupt restores the key.
		restore = restore || r.Corrupt.hasKey(c.Bucket, c.Key)
	}
	if invariants.Enabled {
		checkWrite(c, l, f, &rec)
	}
	c.stage.Store(stageStarted)
	r.engine.Write(w)
	applied := c.isApplied()
	switch {
	case !applied && errors.Is(w.Err, store.ErrCorrupt): // The engine has read a value to keep
		r.Corrupt.markKey(c.Bucket, c.Key, c.Epoch)
	case !applied:
	case restore:
		r.markRestored(c)
	default:
		if len(rec.CausalMeta) == 0 {
			l.promises.Forget(c.Key, rec.Promise)
		}
		r.Corrupt.clearKey(c.Bucket, c.Key)
		if r.Observer != nil && rec.Ballot != f.Record.Ballot {
			r.Observer.OnWrite(c.Bucket, c.Hash, c.Key, rec)
		}
		r.Trees.syncUsage()
		r.Trees.buckets[c.Bucket].applyWrite(c.Hash, c.Key, f, &rec, valueLen)
	}
	l.Unlock()
	return c.isDoneOrDefer()
}

// hideLeftover returns an empty result for a strong key whose record is left over from when the key
// was always-writable. It preserves Unsynced.
func hideLeftover(f *store.ReadResult) store.ReadResult {
	return store.ReadResult{Unsynced: f.Unsynced}
}

// registerState returns the acceptor's state for a stored record. A key without a value has promised minBallot.
func registerState(f *store.ReadResult, minBallot kv.Ballot) register.State {
	if f.CausalMetaLen > 0 {
		hidden := hideLeftover(f)
		f = &hidden
	}
	s := register.State{Promised: f.Record.Promise, Accepted: f.Record.Ballot, Epoch: f.Record.Epoch}
	if s.Accepted == 0 {
		s = s.WithMinBallot(minBallot)
	}
	return s
}

func (r *Local) lockKey(c *Call) *keyLock {
	l := &r.locks[c.Hash%uint64(len(r.locks))]
	l.Lock()
	return l
}

// WaitForInFlight waits until all writes admitted under an earlier topology are applied, so that a
// later scan sees them.
func (r *Local) WaitForInFlight() {
	for i := range r.locks {
		r.locks[i].Lock()
		r.locks[i].Unlock() //nolint:staticcheck // the empty critical section is a barrier
	}
}

// errDropping means that the bucket was reassigned to this node before the old copy was dropped.
var errDropping = errors.New("the replica is about to drop its old copy of the bucket")

// HasFormerCopy reports whether this node is not a replica of a bucket, and has not dropped the bucket since its
// replicas last changed. The node may have been a replica in between, or before a restart.
func (r *Local) HasFormerCopy(b kv.Bucket) bool {
	route := r.topology().Route(b)
	return !r.isMember(route) && kv.Epoch(r.droppedEpochs[b].Load()) != route.ChangedEpoch
}

// ErrReplicasChanged means that a bucket was not dropped, because its replicas have changed since the caller looked.
var ErrReplicasChanged = errors.New("the bucket's replicas have changed")

// Drop deletes all data of a bucket of which this node is not a replica. changed is the route's ChangedEpoch in which
// the caller has saved the writes that exist only here.
func (r *Local) Drop(b kv.Bucket, changed kv.Epoch) error {
	r.dropping[b].Store(true)
	defer r.dropping[b].Store(false)
	// A node admits no writes for buckets of which it is not a replica, so one wait per epoch
	// covers all of them. A hint store does admit such writes, so it waits every time.
	if epoch := uint64(r.topology().Epoch); r.hints != nil || r.drainedEpoch.Load() != epoch {
		r.WaitForInFlight()
		r.drainedEpoch.Store(epoch)
	}
	if route := r.topology().Route(b); r.isMember(route) || route.ChangedEpoch != changed {
		return ErrReplicasChanged
	}
	t := &r.Trees.buckets[b]
	if err := r.engine.DropBucket(b); err != nil {
		t.invalidate()
		return fmt.Errorf("drop bucket %d: %w", b, err)
	}
	t.resetToEmpty(r.Trees.bucketBits(), r.Trees.minTreeDepth())
	r.Corrupt.clearBucket(b)
	r.droppedEpochs[b].Store(uint32(changed))
	return nil
}

func (r *Local) rejectBallot(c *Call, promised kv.Ballot) bool {
	c.Status, c.HighestBallot = Rejected, promised
	return true
}

// isMember reports whether this node is a replica on the route.
func (r *Local) isMember(route *topology.Route) bool { return slices.Contains(route.Members, r.self) }

// admitCall is the epoch fence. It reports whether this node serves the call's bucket in the call's epoch. If not,
// it sets c.Status. The fence rejects a caller with an older or a newer route.
func (r *Local) admitCall(top *topology.View, c *Call) bool {
	route := top.Route(c.Bucket)
	if c.Epoch == route.Epoch && (r.hints != nil || r.isMember(route)) {
		if r.dropping[c.Bucket].Load() {
			c.completeWith(Failed, errDropping)
			return false
		}
		return true
	}
	r.counters.fenced.Add(1)
	c.Status, c.Epoch = Fenced, route.Epoch
	return false
}
