package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file models durability in the simulated store. A change applies at once to Engine.applied, which reads see.
// It then waits in the journal until a simulated fsync applies it to Engine.disk, which survives a crash.
// Disk.FakeSync loses some acknowledged changes on purpose, to test the simulation itself.

// change is one entry of the journal.
type change struct {
	bucket      kv.Bucket
	scope       changeScope
	key         string // Set for scopeKey
	do          func(*Disk)
	waiter      *writeWaiter
	reorderable bool // Part of a bulk write, which may become durable after later changes
}

// changeScope determines which other changes a change is ordered with.
type changeScope byte

const (
	scopeKey       changeScope = iota // Ordered with the same key and with scopeBucket
	scopeMinBallot                    // Ordered only with scopeBucket
	scopeBucket                       // Ordered with every change to the bucket
	scopeBarrier                      // Ordered after all earlier changes
)

// writeWaiter completes a write when all of its changes are durable.
type writeWaiter struct {
	w         *store.Write
	remaining int
	order     []byte // Sort key; a copy, because the caller owns w
}

func newWriteWaiter(w *store.Write, key []byte, promise kv.Ballot, changes int) *writeWaiter {
	return &writeWaiter{w, changes, binary.BigEndian.AppendUint64(bytes.Clone(key), uint64(promise))}
}

func completeWrite(w *store.Write, err error) {
	w.Err = err
	w.Callback.WriteDone(w)
}

// Crash stops the engine as a power loss would. The disk keeps a prefix, possibly empty, of the
// unsynced changes: either one prefix overall, or a separate one for each key.
func (e *Engine) Crash() {
	e.mu.Lock()
	if e.dead {
		e.mu.Unlock()
		return
	}
	e.dead = true
	lost := e.journal
	e.journal = nil
	n, perKey := e.rng.IntN(len(lost)+1), e.rng.IntN(2) == 0
	if !e.disk.FakeSync {
		var discarded unsyncedSet
		for i, c := range lost {
			if discarded.blocks(&c) || !perKey && i >= n || perKey && e.rng.IntN(2) == 0 {
				discarded.addChange(&c)
				continue
			}
			c.do(e.disk)
			e.countCommit()
		}
	}
	e.mu.Unlock()
	e.wakeSyncer()
	for _, c := range lost {
		if c.waiter.w != nil {
			if c.reorderable {
				e.onBulkInterrupted()
			}
			completeWrite(c.waiter.w, fmt.Errorf("power was lost: %w", store.ErrFailed))
			c.waiter.w = nil
		}
	}
}

// isOneIn returns true with probability 1/n. It hashes the seed and subject, so the result does not
// depend on the order of concurrent calls.
func (e *Engine) isOneIn(n uint64, subject ...any) bool {
	h := fnv.New64a()
	_, _ = fmt.Fprintln(h, append(subject, e.seed)...) // Cannot fail
	return (h.Sum64()>>32)%n == 0
}

func (e *Engine) wakeSyncer() {
	e.wake.Notify()
}

// runSyncer makes applied changes durable in groups, with a random fsync latency.
func (e *Engine) runSyncer() {
	defer close(e.ended)
	for {
		time.Sleep(time.Nanosecond) // Group the writes of the same instant
		e.mu.Lock()
		n, dead, closing := len(e.journal), e.dead, e.closing
		latency := time.Duration(50_000 + e.rng.IntN(1_000_000))
		if e.rng.IntN(200) == 0 {
			latency = time.Duration(e.rng.IntN(100_000_000))
		}
		e.mu.Unlock()
		switch {
		case dead || closing && n == 0:
			return
		case n == 0:
			<-e.wake
			continue
		}
		e.awaitSync(latency)
		e.mu.Lock()
		if e.dead {
			e.mu.Unlock()
			return
		}
		waiters := e.persistChanges(n)
		e.stats.Syncs++
		e.countCommit()
		if e.observer != nil {
			e.observer.OnSynced(e.disk.commit)
		}
		e.mu.Unlock()
		for _, t := range waiters {
			e.notify(t.order, func() { completeWrite(t.w, nil) })
		}
	}
}

// persistChanges makes the first n changes durable, except for some reorderable ones and those
// ordered after them. It returns the waiters whose writes are complete. e.mu must be held.
func (e *Engine) persistChanges(n int) (waiters []*writeWaiter) {
	var delayed unsyncedSet
	remaining := make([]change, 0, len(e.journal)-n)
	for _, c := range e.journal[:n] {
		if c.reorderable && e.isOneIn(4, "late", c.key, e.stats.Syncs) || delayed.blocks(&c) {
			delayed.addChange(&c)
			remaining = append(remaining, c)
			continue
		}
		if !e.disk.FakeSync || e.rng.IntN(4) > 0 {
			c.do(e.disk)
		}
		if c.scope == scopeKey {
			e.markSynced(bucketKey{c.bucket, c.key})
		}
		if c.waiter.remaining--; c.waiter.remaining == 0 {
			waiters = append(waiters, c.waiter)
		}
	}
	e.journal = append(remaining, e.journal[n:]...)
	return waiters
}

func (e *Engine) markSynced(name bucketKey) {
	if e.unsynced[name]--; e.unsynced[name] == 0 {
		delete(e.unsynced, name)
	}
}

// unsyncedSet is a set of changes that were delayed or lost.
type unsyncedSet struct {
	nonEmpty   bool
	touched    map[kv.Bucket]bool
	bucketWide map[kv.Bucket]bool
	keys       map[bucketKey]bool
}

func (w *unsyncedSet) addChange(c *change) {
	if !w.nonEmpty {
		*w = unsyncedSet{true, map[kv.Bucket]bool{}, map[kv.Bucket]bool{}, map[bucketKey]bool{}}
	}
	switch c.scope {
	case scopeKey:
		w.touched[c.bucket], w.keys[bucketKey{c.bucket, c.key}] = true, true
	case scopeMinBallot:
		w.touched[c.bucket] = true
	case scopeBucket:
		w.touched[c.bucket], w.bucketWide[c.bucket] = true, true
	}
}

// blocks reports whether a change in the set must become durable before c.
func (w *unsyncedSet) blocks(c *change) bool {
	switch c.scope {
	case scopeKey:
		return w.bucketWide[c.bucket] || w.keys[bucketKey{c.bucket, c.key}]
	case scopeMinBallot:
		return w.bucketWide[c.bucket]
	case scopeBucket:
		return w.touched[c.bucket]
	default:
		return w.nonEmpty
	}
}

// applyChange makes c visible and appends it to the journal. e.mu must be held.
func (e *Engine) applyChange(c change) {
	c.do(&e.applied)
	if c.scope == scopeKey {
		e.unsynced[bucketKey{c.bucket, c.key}]++
	}
	e.journal = append(e.journal, c)
	e.wakeSyncer()
}

// Barrier implements store.Engine.
func (e *Engine) Barrier(w *store.Write) {
	e.mu.Lock()
	err := e.checkAlive()
	if err == nil && len(e.journal) > 0 && (len(w.Key) == 0 || e.unsynced[bucketKey{w.Bucket, string(w.Key)}] > 0) {
		e.applyChange(change{scope: scopeBarrier, do: func(*Disk) {}, waiter: newWriteWaiter(w, nil, 0, 1)})
		e.mu.Unlock()
		return
	}
	e.mu.Unlock()
	completeWrite(w, err)
}

// commitBucketChange is commitChange for a change to a whole bucket.
func (e *Engine) commitBucketChange(check func(*bucket) error, b kv.Bucket, do func(*Disk)) error {
	return e.commitChange(check, change{bucket: b, scope: scopeBucket, do: do})
}

// commitChange applies c if check succeeds, and waits until c is durable.
func (e *Engine) commitChange(check func(*bucket) error, c change) error {
	done := make(writeSignal, 1)
	w := &store.Write{Callback: done}
	e.mu.Lock()
	err := e.checkAlive()
	if err == nil {
		err = check(e.applied.bucket(c.bucket))
	}
	if err != nil {
		e.mu.Unlock()
		return err
	}
	c.waiter = newWriteWaiter(w, nil, 0, 1)
	e.applyChange(c)
	e.mu.Unlock()
	<-done
	return w.Err
}
