package coordinator_test

import (
	"fmt"
	"iter"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// fakeEngine is a minimal in-memory store. With manualSync, writes become durable only when the
// test calls syncWrites. It implements only the methods that these tests need.
type fakeEngine struct {
	store.Engine
	mu          sync.Mutex
	records     map[string]store.Record
	full        bool
	corrupt     bool // Every record is unreadable
	reserve     bool // a full store still accepts reserved writes
	minBallot   kv.Ballot
	manualSync  bool
	waiting     []*store.Write
	rejectErr   error // Error for the next writes
	rejectCount int   // Writes left to reject; 0 means all
	writes      int
	valueBytes  int           // Read or written
	arrived     chan struct{} // Signaled for each queued write and barrier
}

func newFakeEngine() *fakeEngine {
	return &fakeEngine{records: map[string]store.Record{}, arrived: make(chan struct{}, 1<<16)}
}

func (e *fakeEngine) isUnsynced(key string) bool {
	for _, w := range e.waiting {
		if string(w.Key) == key {
			return true
		}
	}
	return false
}

func (e *fakeEngine) Get(_ kv.Bucket, _ uint64, key, dst []byte, _ store.AccessTime) (store.ReadResult, []byte, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.corrupt {
		return store.ReadResult{}, dst, store.ErrCorrupt
	}
	r := e.records[string(key)]
	start := len(dst)
	dst = append(dst, r.Item.Value...)
	r.Item.Value = dst[start:]
	e.valueBytes += len(r.Item.Value)
	return store.ReadResult{Record: r, ValueLen: len(r.Item.Value), Unsynced: e.isUnsynced(string(key))}, dst, nil
}

func (e *fakeEngine) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	f, _, err := e.Get(b, hash, key, nil, store.NoAccess)
	f.Record.Item.Value = nil
	e.mu.Lock()
	defer e.mu.Unlock()
	e.valueBytes -= f.ValueLen
	return f, err
}

func (e *fakeEngine) Write(w *store.Write) {
	e.mu.Lock()
	switch old := e.records[string(w.Key)]; {
	case e.rejectErr != nil:
		w.Err = e.rejectErr
		if e.rejectCount--; e.rejectCount == 0 {
			e.rejectErr = nil
		}
	case e.full && !w.Record.Tombstone && (!w.UseReserve || !e.reserve):
		w.Err = store.ErrFull
	case old.Ballot != w.ExpectedBallot || old.Promise != w.ExpectedPromise:
		w.Err = fmt.Errorf("%w: has %v", store.ErrConflict, old.Ballot)
	default:
		e.writes++
		r := w.Record
		r.Item.Value = append([]byte(nil), r.Item.Value...)
		e.valueBytes += len(r.Item.Value)
		if w.KeepValue {
			r.Item.Value = old.Item.Value
		}
		e.records[string(w.Key)] = r
	}
	if w.Err == nil && e.manualSync {
		w.Key = append([]byte(nil), w.Key...)
		e.queueAndUnlock(w)
		return
	}
	e.mu.Unlock()
	w.Callback.WriteDone(w)
}

func (e *fakeEngine) queueAndUnlock(w *store.Write) {
	e.waiting = append(e.waiting, w)
	e.mu.Unlock()
	e.arrived <- struct{}{}
}

func (e *fakeEngine) Barrier(w *store.Write) {
	e.mu.Lock()
	if len(e.waiting) > 0 {
		e.queueAndUnlock(w)
		return
	}
	e.mu.Unlock()
	w.Callback.WriteDone(w)
}

// syncWrites completes all queued writes with err.
func (e *fakeEngine) syncWrites(err error) {
	e.mu.Lock()
	waiting := e.waiting
	e.waiting = nil
	e.mu.Unlock()
	for _, w := range waiting {
		w.Err = err
		w.Callback.WriteDone(w)
	}
}

// markFull makes every write except a delete fail.
func (e *fakeEngine) markFull() {
	e.mu.Lock()
	e.full = true
	e.mu.Unlock()
}

func (e *fakeEngine) setManualSync(manual bool) {
	e.mu.Lock()
	e.manualSync = manual
	e.mu.Unlock()
}

// rejectWrites makes the next n writes fail with err, or all writes if n is 0.
func (e *fakeEngine) rejectWrites(err error, n int) {
	e.mu.Lock()
	e.rejectErr, e.rejectCount = err, n
	e.mu.Unlock()
}

func (e *fakeEngine) MinBallot(kv.Bucket) kv.Ballot {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.minBallot
}

func (e *fakeEngine) RaiseMinBallot(_ kv.Bucket, at kv.Ballot) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.minBallot = at
	return nil
}

// Scan returns the keys of all buckets, which its callers tolerate.
func (e *fakeEngine) Scan(kv.Bucket) iter.Seq2[store.Entry, error] {
	e.mu.Lock()
	defer e.mu.Unlock()
	var all []store.Entry
	for key, r := range e.records {
		all = append(all, store.Entry{Key: []byte(key), Record: r})
	}
	return func(yield func(store.Entry, error) bool) {
		for _, entry := range all {
			if !yield(entry, nil) {
				return
			}
		}
	}
}

func (e *fakeEngine) Stats() store.Stats { return store.Stats{} }

func (e *fakeEngine) Close() error { return nil }

func (e *fakeEngine) IsDeviceBound() bool { return false }
