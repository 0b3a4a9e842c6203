// Package replica answers for the buckets that this node holds: it refuses what
// the epoch forbids, decides by the acceptor's law, and keeps what it said in
// the store before it says it.
package replica

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// Local is the replica in this process. Its methods are safe for concurrent
// use, each Call being one caller's own.
type Local struct {
	// Lineage is what this node's coordinator remembers of what it has proposed for a key, by
	// the key's hash; nil: nothing. It is set before anybody asks.
	Lineage func(hash uint64) register.Lineage

	engine   store.Engine
	self     unkai.NodeID
	topology func() *topology.Topology
	locks    [locks]lock
	due      []atomic.Int64  // per bucket: when a sweep has something to do; 0: never; see unswept
	dropping []atomic.Bool   // per bucket: everything in it is being forgotten
	waited   atomic.Uint64   // the epoch under which Drop has waited last
	trees    []tree          // per bucket
	journals atomic.Int64    // what these have noted for copies, in bytes
	passed   []atomic.Uint64 // per bucket: the watermark that was promised, as a ballot
	empties  []atomic.Int64  // per bucket: see Empties
	newest   []atomic.Uint64 // per bucket: see MaxTombstoneCounter
	swept    atomic.Uint32   // the epoch of the last change for which all buckets are swept
	missed   atomic.Uint32   // see MissedWrites
	corrupt  corruptKeys
	counters counters
	hints    bool          // it keeps what others are to hold
	limit    int64         // of hints: in bytes
	filled   []atomic.Bool // per bucket, of hints: there may be some
}

// locks is how many locks the keys share.
const locks = 1024

// lock makes reading a key's state, deciding, writing and counting one step. The
// engine takes its own locks inside of it, and then a tree its; nothing else is ever
// locked under it.
type lock struct {
	sync.Mutex
	_ [56]byte
}

type counters struct{ refused, fenced, failed, purged atomic.Int64 }

// Stats counts what a replica did beyond the usual: calls refused for their
// ballot or their epoch, records it could not read, and records purged.
type Stats struct{ Rejected, Fenced, Failed, Purged int64 }

// New is the replica of a node, which keeps its records in engine.
func New(engine store.Engine, self unkai.NodeID, top func() *topology.Topology) *Local {
	now := top()
	buckets := now.Buckets
	r := &Local{
		engine: engine, self: self, topology: top,
		due: make([]atomic.Int64, buckets), dropping: make([]atomic.Bool, buckets), trees: make([]tree, buckets),
		passed: make([]atomic.Uint64, buckets), empties: make([]atomic.Int64, buckets),
		newest: make([]atomic.Uint64, buckets),
	}
	if s := engine.Stats(); s.Items+s.Tombstones+s.Promises+s.Corrupt > 0 {
		for b := range r.due {
			r.due[b].Store(unswept)
		}
	}
	r.swept.Store(uint32(max(now.FlushEpoch, now.ModeEpoch)))
	return r
}

// NewHints is what a node keeps of always writable keys for buckets that it does not hold, up
// to so many bytes.
func NewHints(engine store.Engine, self unkai.NodeID, top func() *topology.Topology, limit int64) *Local {
	r := New(engine, self, top)
	r.hints, r.limit, r.filled = true, limit, make([]atomic.Bool, len(r.trees))
	for b := range r.filled {
		r.filled[b].Store(true) // nobody has looked yet
	}
	return r
}

// Stats are the counters at this moment.
func (r *Local) Stats() Stats {
	c := &r.counters
	return Stats{c.refused.Load(), c.fenced.Load(), c.failed.Load(), c.purged.Load()}
}

// MissedWrites counts the writes of always writable keys that the store rejected. Other replicas
// may have accepted them. The count changes before the call gets its response.
func (r *Local) MissedWrites() uint32 { return r.missed.Load() }

// Read asks for the record of a key and reports whether the answer is there
// already; otherwise c.Answered hears of it. What it answers is durable.
func (r *Local) Read(c *Call) bool {
	c.Status, c.Err, c.HighestBallot, c.replica, c.Lineage = Pending, nil, 0, r, register.Lineage{}
	if !r.admit(c) {
		return true
	}
	if c.WantLineage && r.Lineage != nil {
		c.Lineage = r.Lineage(c.Hash)
	}
	start := len(c.Buf)
	f, buf, err := &c.Found, c.Buf, error(nil)
	if c.NoValue {
		*f, err = r.engine.Head(c.Bucket, c.Hash, c.Key)
	} else {
		*f, buf, err = r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, c.Access)
	}
	if err != nil {
		r.counters.failed.Add(1)
		if errors.Is(err, store.ErrCorrupt) {
			r.CheckRecord(c.Bucket, c.Hash, c.Key)
		}
		return c.fail(Failed, fmt.Errorf("read: %w", err))
	}
	if c.Causal == nil && f.CausalMetaLen > 0 {
		*f, buf = leftOver(f), buf[:start]
	}
	c.Buf = buf
	c.HighestBallot = state(f, r.engine.MinBallot(c.Bucket)).Promised
	if !f.Unsynced {
		c.Status = OK
		return true
	}
	// The caller goes on with its buffer, and this answer comes later: it
	// needs memory of its own.
	own := append([]byte(nil), buf[start:]...)
	c.Found.Record.Item.Value, c.Buf = own, own
	if f.CausalMetaLen > 0 && len(own) > 0 {
		n := len(own) - f.CausalMetaLen
		c.Found.Record.Item.Value, c.Found.Record.CausalMeta = own[:n:n], own[n:]
	}
	c.stage.Store(stageStarted)
	c.write = store.Write{Callback: (*barrier)(c)}
	r.engine.Barrier(&c.write)
	return c.told()
}

// Prepare asks the replica to promise a ballot, and for what it has accepted
// before. It reports whether the answer is there already; otherwise c.Answered
// hears of it, when the promise is durable.
func (r *Local) Prepare(c *Call) bool { return r.retry(c, (*Local).prepare) }

// Accept asks the replica to accept an item at a ballot and reports whether the
// answer is there already; otherwise c.Answered hears of it. Key and value have
// been copied when it returns.
func (r *Local) Accept(c *Call) bool { return r.retry(c, (*Local).accept) }

// conflictRetries bounds how often a change begins again because a sweep
// removed the very record it was about to replace.
const conflictRetries = 8

func (r *Local) retry(c *Call, change func(*Local, *Call) bool) bool {
	start := len(c.Buf)
	for try := 0; ; try++ {
		c.Status, c.Err, c.HighestBallot, c.replica, c.Buf = Pending, nil, 0, r, c.Buf[:start]
		done := change(r, c)
		if !done || c.Status != Failed || try == conflictRetries || !errors.Is(c.Err, store.ErrConflict) {
			return done
		}
	}
}

func (r *Local) prepare(c *Call) bool {
	l := r.lockOf(c)
	if !r.admitChange(c, topology.Strong, false) {
		l.Unlock()
		return true
	}
	start := len(c.Buf)
	f, buf, err := r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, store.NoAccess)
	if err != nil {
		_ = r.mayReplace(c, err) // a promise says what was accepted before, which nobody knows
		l.Unlock()
		r.counters.failed.Add(1)
		return c.fail(Failed, fmt.Errorf("prepare: %w", err))
	}
	c.Found, c.Buf = f, buf
	if f.CausalMetaLen > 0 {
		c.Found, c.Buf = leftOver(&f), buf[:start]
	}
	c.MinBallot = r.engine.MinBallot(c.Bucket)
	s, ok := state(&c.Found, c.MinBallot).Prepare(c.Ballot)
	if !ok {
		l.Unlock()
		return r.refuse(c, s.Promised)
	}
	c.HighestBallot = s.Promised
	rec := c.Found.Record
	rec.Promise = s.Promised
	return r.write(c, l, &f, rec, f.Fetched, f.LastAccess, false)
}

func (r *Local) accept(c *Call) bool {
	l := r.lockOf(c)
	if !r.admitChange(c, topology.Strong, false) {
		l.Unlock()
		return true
	}
	f, err := r.engine.Head(c.Bucket, c.Hash, c.Key)
	restore := err != nil && r.mayReplace(c, err)
	if err != nil && !restore {
		l.Unlock()
		r.counters.failed.Add(1)
		return c.fail(Failed, fmt.Errorf("accept: %w", err))
	}
	floor := r.engine.MinBallot(c.Bucket)
	if restore {
		floor = 0 // it counts only for keys without a record
	}
	old := state(&f, floor)
	s, ok := old.Accept(c.Ballot, c.NextBallot)
	if !ok {
		l.Unlock()
		return r.refuse(c, old.Promised)
	}
	c.HighestBallot = s.Promised
	if s == old { // the same message again; what it said may still be on its way to the disk
		l.Unlock()
		c.stage.Store(stageStarted)
		c.write = store.Write{Callback: (*acceptance)(c)}
		r.engine.Barrier(&c.write)
		return c.told()
	}
	return r.write(c, l, &f, store.Record{
		Ballot: s.Accepted, Promise: s.Promised, Epoch: c.Epoch, Tombstone: !c.Item.Exists(), Item: c.Item,
	}, c.Fetched, c.Accessed, restore)
}

// write replaces a record under its lock, and gives the lock back. To restore is to
// replace a damaged one; see corruptKeys.
func (r *Local) write(c *Call, l *lock, f *store.ReadResult, rec store.Record, fetched bool, accessed uint32, restore bool) bool {
	c.stage.Store(stageStarted)
	c.write = store.Write{
		Bucket: c.Bucket, Hash: c.Hash, Key: c.Key, ExpectedBallot: f.Record.Ballot, ExpectedPromise: f.Record.Promise,
		Fetched: fetched, LastAccess: accessed, Record: rec, Callback: (*acceptance)(c), ReplaceCorrupt: restore, UseReserve: c.Reserved,
		LazySync: c.Causal != nil && c.Causal.Mutate == nil && c.Causal.Relaxed,
	}
	r.engine.Write(&c.write)
	switch applied := c.applied(); {
	case !applied:
	case restore:
		r.restored(c)
	default:
		r.clearCorrupt(c.Bucket, c.Key)
		old := RecordVersion(&f.Record)
		if f.CausalMetaLen > 0 {
			old = f.Record.Promise // Head gives no tail
		}
		if next := RecordVersion(&rec); old != next {
			r.trees[c.Bucket].change(c.Hash, c.Key, old, next)
		}
	}
	l.Unlock()
	return c.told()
}

// leftOver is what a strong key has whose record is left over from when it was always writable:
// nothing, but that this may not be durable yet.
func leftOver(f *store.ReadResult) store.ReadResult { return store.ReadResult{Unsynced: f.Unsynced} }

func state(f *store.ReadResult, floor unkai.Ballot) register.State {
	if f.CausalMetaLen > 0 {
		left := leftOver(f)
		f = &left
	}
	s := register.State{Promised: f.Record.Promise, Accepted: f.Record.Ballot, Epoch: f.Record.Epoch}
	if s.Accepted == 0 {
		s = s.WithMinBallot(floor)
	}
	return s
}

func (r *Local) lockOf(c *Call) *lock {
	l := &r.locks[c.Hash%uint64(len(r.locks))]
	l.Lock()
	return l
}

// WaitForInFlight waits until everything that was admitted under an earlier topology has
// been applied: what is scanned afterwards misses nothing of it.
func (r *Local) WaitForInFlight() {
	for i := range r.locks {
		r.locks[i].Lock()
		r.locks[i].Unlock() //nolint:staticcheck // to have waited is all
	}
}

// errDropping: the bucket has come back before its last time here was forgotten.
var errDropping = errors.New("the replica is about to drop its old copy of the bucket")

// Drop forgets everything of a bucket that this node does not hold any more. It
// does nothing when the node holds it after all.
func (r *Local) Drop(b unkai.Bucket) error {
	r.dropping[b].Store(true)
	defer r.dropping[b].Store(false)
	// Who is no member under a topology lets nothing in, so one wait is enough for all its buckets.
	if now := uint64(r.topology().Epoch); r.hints || r.waited.Load() != now {
		r.WaitForInFlight()
		r.waited.Store(now)
	}
	if r.member(r.topology().Route(b)) {
		return nil
	}
	t := &r.trees[b]
	if err := r.engine.DropBucket(b); err != nil {
		t.forget()
		return fmt.Errorf("drop bucket %d: %w", b, err)
	}
	t.emptied(r.skip())
	r.clearBucket(b)
	r.due[b].CompareAndSwap(unswept, 0) // or who joins would be swept while it is filled
	return nil
}

func (r *Local) refuse(c *Call, promised unkai.Ballot) bool {
	r.counters.refused.Add(1)
	c.Status, c.HighestBallot = Rejected, promised
	return true
}

// member reports whether this node accepts for a bucket.
func (r *Local) member(route *topology.Route) bool { return slices.Contains(route.Members, r.self) }

// admit is the fence: may this be asked here, in this epoch?
func (r *Local) admit(c *Call) bool {
	route := r.topology().Route(c.Bucket)
	if c.Epoch == route.Epoch && (r.hints || r.member(route)) {
		if r.dropping[c.Bucket].Load() {
			return !c.fail(Failed, errDropping)
		}
		return true
	}
	r.counters.fenced.Add(1)
	c.Status, c.Epoch = Fenced, route.Epoch
	return false
}
