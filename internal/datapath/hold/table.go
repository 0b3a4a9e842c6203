package hold

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

const (
	// tick is the step of a table's clock, and the time between two renewals.
	tick = 100 * time.Millisecond
	// lease is how long a hold delays replies after the last message from its owner. It outlasts a stall that the
	// failure detector barely notices, and still lets the readers of a dead owner's keys continue within a second.
	lease = 800 * time.Millisecond
	// minLease is how long every replica keeps a hold without a renewal.
	//
	// COMPAT(0.9.0): It is the lease of that release, and can then be replaced by lease.
	minLease = 500 * time.Millisecond
	// forgetAfter is how long after its lease a table keeps a hold that no wait has broken. A paused owner can then
	// still confirm its writes.
	forgetAfter = time.Minute
	// maxBytes limits the size of all holds in a table, and keeps the counts of its index from overflowing. Beyond it,
	// owners run their writes one at a time.
	maxBytes = countMask * hashLen
)

var (
	errFull    = errors.New("too many keys are held")
	errStopped = errors.New("this node is starting or stopping")
)

// Table has the holds on the keys of one node. It implements peer.Handler, and is safe for concurrent use.
type Table struct {
	topology func() *topology.View // Returns nil until the node is a member
	index    index
	// holdsEveryKey is set for minLease after a restart, because the holds of the previous process may still last.
	holdsEveryKey atomic.Bool

	mu      sync.Mutex // Guards the fields below, and the entries
	entries map[id]*entry
	bytes   int // Of all entries
	// clock measures the leases. It advances by one tick each time that the ticker fires, so it stops while
	// this process is paused, and cannot read the renewals that have arrived.
	clock  time.Duration
	ticker *time.Timer // Nil after a tick that has found no entry
	// Each entry with keys is in one of these two. It moves to byHash at the next wait, so that a hold which
	// ends before any wait costs no map operation per key.
	unindexed  map[*entry]struct{}
	byHash     map[uint64][]*entry
	isDraining bool // New holds are rejected
	isClosed   bool // New waits are rejected too
}

// entry is a hold in one table.
type entry struct {
	id      id
	hashes  []uint64
	names   []byte        // See message.prefixes
	epoch   kv.Epoch      // Of the topology in which the owner has chosen the replicas
	expires time.Duration // The end of the lease, on Table.clock
	waits   []*wait
}

func (e *entry) size() int { return hashLen*len(e.hashes) + len(e.names) }

// wait is a request that ends when some holds have ended.
type wait struct {
	holds int // That have not ended
	done  func(error)
}

// restartID identifies the entry that stands for the holds of the node's previous process.
const restartID id = 0

// NewTable returns an empty table.
func NewTable(top func() *topology.View) *Table {
	return &Table{
		topology:  top,
		entries:   map[id]*entry{},
		unindexed: map[*entry]struct{}{},
		byHash:    map[uint64][]*entry{},
	}
}

// RecordRestart makes every key count as held for minLease. Call it before the node serves.
func (t *Table) RecordRestart() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.insert(&entry{id: restartID}, minLease)
	t.holdsEveryKey.Store(true)
}

// IsEmpty reports whether no key is held. A nil table is empty.
func (t *Table) IsEmpty() bool { return t == nil || (t.index.isEmpty() && !t.holdsEveryKey.Load()) }

// Lookup returns the tag of the holds on a key, or 0 if it has none. It takes no lock, and may report a hold on
// another key. Call it after reading the key's record.
// After a restart, the earlier holds are unknown, so it returns the tag that stands for several holds.
func (t *Table) Lookup(hash uint64) Tag {
	switch {
	case t.IsEmpty():
		return 0
	case t.holdsEveryKey.Load():
		return several
	}
	return t.index.lookup(hash)
}

// HasOlderHolds reports whether a hold may be missing from the replicas that a topology has added. A migration must
// not switch to those replicas yet. Like a wait, the check breaks such a hold if its lease has ended. The holds from
// before a restart are unknown, so they count as older.
func (t *Table) HasOlderHolds(top *topology.View) bool {
	isOlder := false
	t.update(func() (ended []*wait) {
		for _, e := range t.entries {
			switch {
			case e.id != restartID && !isOutdated(top, e.epoch, e.hashes):
			case t.clock > e.expires:
				ended = append(ended, t.remove(e)...)
			default:
				isOlder = true
			}
		}
		return ended
	})
	return isOlder
}

// isOutdated reports whether the replicas of a key have changed since an epoch.
func isOutdated(top *topology.View, epoch kv.Epoch, hashes []uint64) bool {
	if top.Epoch <= epoch {
		return false
	}
	return slices.ContainsFunc(hashes, func(hash uint64) bool {
		return top.Route(top.Space().Bucket(hash)).ChangedEpoch > epoch
	})
}

// Drain rejects new holds, and waits until the others have ended or ctx is done. Their owners may need this node to
// confirm them.
func (t *Table) Drain(ctx context.Context) {
	t.mu.Lock()
	t.isDraining = true
	t.mu.Unlock()
	done := make(chan struct{})
	t.addWait(t.matching(func(e *entry) bool { return e.id != restartID }), func(error) { close(done) })
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// Close fails all current and future waits.
func (t *Table) Close() {
	var ended []*wait
	t.mu.Lock()
	t.isDraining, t.isClosed = true, true
	for _, e := range t.entries {
		ended = append(ended, t.remove(e)...)
	}
	t.mu.Unlock()
	for _, w := range ended {
		w.done(errStopped)
	}
}

// Serve implements peer.Handler.
func (t *Table) Serve(req *peer.Request) {
	m, err := readMessage(req.Body)
	if err != nil {
		req.RejectError(err)
		return
	}
	if m.kind.isWait() {
		t.await(&m, func(s status, err error) { respond(req, s, err) })
		return
	}
	s, err := t.handle(&m, lease)
	respond(req, s, err)
}

func respond(req *peer.Request, s status, err error) {
	if err != nil {
		req.RejectError(err)
	} else {
		req.Respond(statusBodies[s])
	}
}

// handle runs a request other than a wait. It keeps the slices of m. A new hold lasts for firstLease.
func (t *Table) handle(m *message, firstLease time.Duration) (status, error) {
	switch m.kind {
	case msgPlace:
		return t.place(m, firstLease)
	case msgRenew:
		t.renew(m.id)
		return statusOK, nil
	default:
		return t.release(m.id), nil
	}
}

func (t *Table) place(m *message, firstLease time.Duration) (status, error) {
	e := &entry{id: m.id, hashes: m.hashes, names: m.prefixes, epoch: m.epoch}
	t.mu.Lock()
	defer t.mu.Unlock()
	top := t.topology() // Under the lock, so that HasOlderHolds sees every hold that an older topology has admitted
	switch {
	case t.isDraining || top == nil:
		return statusFailed, errStopped
	case t.bytes+e.size() > maxBytes:
		return statusFailed, errFull
	case t.entries[e.id] == nil:
		t.insert(e, firstLease)
		t.unindexed[e] = struct{}{}
		t.index.add(e.id.tag(), e.hashes)
	}
	if isOutdated(top, e.epoch, e.hashes) {
		return statusOutdated, nil
	}
	return statusOK, nil
}

// insert adds an entry, and starts the clock. t.mu must be held.
func (t *Table) insert(e *entry, firstLease time.Duration) {
	e.expires = t.clock + firstLease
	t.entries[e.id] = e
	t.bytes += e.size()
	if t.ticker == nil {
		t.ticker = time.AfterFunc(tick, func() { t.update(t.advance) })
	}
}

// advance moves the clock, and breaks the holds that delay a reply beyond their lease. t.mu must be held.
func (t *Table) advance() (ended []*wait) {
	t.clock += tick
	for _, e := range t.entries {
		isInTheWay := len(e.waits) > 0 || e.id == restartID
		if overdue := t.clock - e.expires; overdue > forgetAfter || (overdue > 0 && isInTheWay) {
			ended = append(ended, t.remove(e)...)
		}
	}
	if len(t.entries) == 0 {
		t.ticker = nil
	} else {
		t.ticker.Reset(tick)
	}
	return ended
}

func (t *Table) renew(id id) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.entries[id]; e != nil {
		e.expires = t.clock + lease
	}
}

func (t *Table) release(id id) status {
	s := statusBroken
	t.update(func() []*wait {
		e := t.entries[id]
		if e == nil {
			return nil
		}
		s = statusOK
		return t.remove(e)
	})
	return s
}

// await calls done when the current holds on the keys or buckets of m have ended. Later holds do not delay it.
func (t *Table) await(m *message, done func(status, error)) {
	top := t.topology()
	switch {
	case top == nil:
		done(statusFailed, errStopped)
		return
	case isOutdated(top, m.epoch, m.hashes): // A hold may be at the new replicas only
		done(statusOutdated, nil)
		return
	}
	holds := t.onKeys(m.hashes)
	if m.kind == msgAwaitBuckets && len(m.hashes) > 0 {
		space := top.Space()
		holds = t.inPage(slices.Min(m.hashes), space.LastHash(space.Bucket(slices.Max(m.hashes))), m.prefixes)
	}
	t.addWait(func(add func(*entry)) {
		holds(add)
		if t.holdsEveryKey.Load() {
			add(t.entries[restartID])
		}
	}, func(err error) { done(statusOK, err) })
}

// addWait calls done when the selected holds have ended.
func (t *Table) addWait(holds selector, done func(error)) {
	w := &wait{done: done}
	t.mu.Lock()
	holds(func(e *entry) {
		before := len(e.waits)
		e.waits = appendOnce(e.waits, w)
		w.holds += len(e.waits) - before
	})
	isClosed, isDone := t.isClosed, w.holds == 0
	t.mu.Unlock()
	if isClosed {
		done(errStopped)
	} else if isDone {
		done(nil)
	}
}

// update runs change under the lock, and then completes the waits that it has ended.
func (t *Table) update(change func() []*wait) {
	t.mu.Lock()
	ended := change()
	t.mu.Unlock()
	for _, w := range ended {
		w.done(nil)
	}
}

// remove ends a hold, and returns the waits that have no other hold left. t.mu must be held.
func (t *Table) remove(e *entry) (ended []*wait) {
	delete(t.entries, e.id)
	t.bytes -= e.size()
	if e.id == restartID {
		t.holdsEveryKey.Store(false)
	} else {
		t.index.remove(e.id.tag(), e.hashes)
		t.unindex(e)
	}
	for _, w := range e.waits {
		w.holds--
		if w.holds == 0 {
			ended = append(ended, w)
		}
	}
	return ended
}
