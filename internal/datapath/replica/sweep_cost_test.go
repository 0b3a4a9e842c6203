package replica_test

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/test/testenv"
)

// countingStore counts reads, and imitates a store whose due index is persistent.
type countingStore struct {
	store.Engine
	scans, reads atomic.Int64
	backfilled   atomic.Int64
	swept        atomic.Uint32
	full         atomic.Bool
	mu           sync.Mutex
	stale        []store.DueEntry // Entries of bucket 0 that have no record
}

func newCountingStore(t *testing.T) *countingStore {
	e := &countingStore{Engine: memoryEngine(t)}
	e.backfilled.Store(buckets)
	return e
}

func (e *countingStore) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	e.scans.Add(1)
	return e.Engine.Scan(b)
}

func (e *countingStore) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	e.scans.Add(1)
	return e.Engine.ScanRanges(b, ranges)
}

func (e *countingStore) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

func (e *countingStore) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	e.reads.Add(1)
	return e.Engine.Head(b, hash, key)
}

func (e *countingStore) Stats() store.Stats {
	s := e.Engine.Stats()
	s.Full = e.full.Load()
	return s
}

func (e *countingStore) staleEntries() []store.DueEntry {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.stale)
}

func (e *countingStore) ScanDue(b kv.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
	return func(yield func(store.DueEntry, error) bool) {
		for _, entry := range e.staleEntries() {
			if b == 0 && entry.Due >= from && entry.Due <= to && !yield(entry, nil) {
				return
			}
		}
		if e.HasDueIndex(b) {
			e.Engine.ScanDue(b, from, to)(yield)
		}
	}
}

func (e *countingStore) RemoveStaleDue(_ kv.Bucket, entries []store.DueEntry) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, entry := range entries {
		e.stale = slices.DeleteFunc(e.stale, func(s store.DueEntry) bool { return s.Due == entry.Due && s.Hash == entry.Hash })
	}
	return nil
}

func (e *countingStore) HasDueIndex(b kv.Bucket) bool { return int64(b) < e.backfilled.Load() }

func (e *countingStore) BackfillDue(b kv.Bucket) error {
	e.backfilled.CompareAndSwap(int64(b), int64(b)+1)
	return nil
}

func (e *countingStore) SweptEpoch() kv.Epoch { return kv.Epoch(e.swept.Load()) }

func (e *countingStore) SetSweptEpoch(epoch kv.Epoch) error {
	e.swept.Store(uint32(epoch))
	return nil
}

// newLiveSweeper restarts the replica, and returns a sweeper on the test's clock whose Expire takes
// roundTrip and writes tombstones.
func (h *harness) newLiveSweeper(t *testing.T, roundTrip time.Duration) *sweep.Sweeper {
	h.Local = replica.New(h.engine, 1, viewOf(h.top.Load))
	s := h.sweeper(0, true, nil)
	s.Now = func() int64 { return time.Now().UnixMilli() }
	s.OnError = func(_ kv.Bucket, err error) { t.Error(err) }
	s.Expire = func(keys [][]byte) {
		time.Sleep(roundTrip)
		for _, key := range keys {
			h.accept(t, string(key), "", ballot(uint64(s.Now()%1e9)+2), 0)
		}
	}
	return s
}

// runFor runs the sweeper for d of virtual time.
func runFor(t *testing.T, s *sweep.Sweeper, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.Run(ctx)
}

func (h *harness) fill(t *testing.T, prefix string, n int, ttl time.Duration) {
	t.Helper()
	expiry := int64(0)
	if ttl != 0 {
		expiry = time.Now().Add(ttl).UnixMilli()
	}
	for i := range n {
		h.accept(t, fmt.Sprint(prefix, i), "x", ballot(1), expiry)
	}
}

func (h *harness) wantRecords(t *testing.T, items, tombstones int64) {
	t.Helper()
	if s := h.engine.Stats(); s.Items != items || s.Tombstones != tombstones {
		t.Errorf("got %d items and %d tombstones, want %d and %d", s.Items, s.Tombstones, items, tombstones)
	}
}

func TestSweeperReadsOnlyDueRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newCountingStore(t)
		h := openOver(t, e)
		h.fill(t, "permanent", 2000, 0)
		h.fill(t, "later", 2000, time.Hour)
		h.fill(t, "soon", 20, time.Minute)
		e.reads.Store(0)
		runFor(t, h.newLiveSweeper(t, 0), 2*time.Minute)
		h.wantRecords(t, 4000, 0)
		if e.scans.Load() != 0 || e.reads.Load() > 20*4 {
			t.Errorf("removing 20 keys took %d scans and %d reads", e.scans.Load(), e.reads.Load())
		}
	})
}

func TestFlushScansOnceAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newCountingStore(t)
		h := openOver(t, e)
		h.fill(t, "old", 100, 0)
		h.applyTopology(t, h.top.Load().Flush(), nil)
		h.fill(t, "new", 100, 0)
		for range 2 {
			runFor(t, h.newLiveSweeper(t, 0), time.Minute)
			h.wantRecords(t, 100, 0)
			if e.scans.Load() != buckets {
				t.Errorf("got %d scans of %d buckets", e.scans.Load(), buckets)
			}
		}
	})
}

func TestSweeperExpiresKeysOfStoreWithoutIndex(t *testing.T) {
	for _, full := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			e := newCountingStore(t)
			h := openOver(t, e)
			h.fill(t, "key", 100, time.Second)
			e.backfilled.Store(0)
			e.full.Store(full)
			s := h.newLiveSweeper(t, 0)
			if n := s.Backlog().Scans; n != buckets {
				t.Errorf("got a backlog of %d buckets, want %d", n, buckets)
			}
			runFor(t, s, time.Minute)
			h.wantRecords(t, 0, 0)
			if e.HasDueIndex(buckets-1) == full || (e.scans.Load() > 0) != full {
				t.Errorf("full: %v; backfilled %d buckets and scanned %d", full, e.backfilled.Load(), e.scans.Load())
			}
		})
	}
}

func TestSweeperRemovesStaleEntries(t *testing.T) {
	for _, responsible := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			e := newCountingStore(t)
			h := openOver(t, e)
			h.fill(t, "key", 1, 0)
			for i := range int64(50) {
				e.stale = append(e.stale, store.DueEntry{Due: store.DueNow + i, Hash: uint64(i), Key: []byte("gone")})
			}
			s := h.newLiveSweeper(t, 0)
			s.ShouldExpire = func(kv.Bucket) bool { return responsible }
			s.Expire = func(keys [][]byte) { t.Errorf("expired %q", keys) }
			runFor(t, s, 5*time.Second)
			if n := len(e.staleEntries()); n > 0 {
				t.Errorf("responsible: %v; %d stale entries remain", responsible, n)
			}
		})
	}
}

// blockingDisk completes each write before Write returns, as the harness expects.
type blockingDisk struct{ *disk.Engine }

type writeSignal chan struct{}

func (s writeSignal) WriteDone(*store.Write) { close(s) }

func (e blockingDisk) Write(w *store.Write) {
	callback, done := w.Callback, make(writeSignal)
	w.Callback = done
	e.Engine.Write(w)
	<-done
	w.Callback = callback
	callback.WriteDone(w)
}

// The disk engine leaves an entry in place when its TTL is extended. The sweeper must move the entry,
// and return for it although no write schedules the bucket again.
func TestSweeperMovesEntriesOfExtendedTTLs(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, responsible := range []bool{true, false} {
		e, err := disk.Open(disk.Config{
			Dir:          t.TempDir(),
			Buckets:      buckets,
			Sync:         disk.SyncOff,
			ReserveBytes: 1,
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() })
		h := openOver(t, blockingDisk{e})
		const first, extended = 100_000, 200_000
		for i := range 200 {
			h.accept(t, fmt.Sprint("key", i), "x", ballot(1), first)
			h.accept(t, fmt.Sprint("key", i), "x", ballot(3), extended)
		}
		s := h.newLiveSweeper(t, 0)
		sweepUntil := func(now int64, what string, isDone func() bool) {
			s.Now = func() int64 { return now }
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			var running sync.WaitGroup
			defer running.Wait()
			defer cancel()
			running.Go(func() { s.Run(ctx) })
			for range wait.Ticks(ctx.Done(), 10*time.Millisecond) {
				if isDone() {
					return
				}
			}
			t.Fatalf("responsible: %v; the sweeper did not %s", responsible, what)
		}
		hasMovedAll := func() bool {
			for b := range kv.Bucket(buckets) {
				for _, err := range e.ScanDue(b, first, first) {
					if err != nil {
						t.Fatal(err)
					}
					return false
				}
			}
			return true
		}
		if hasMovedAll() {
			t.Fatal("the writes have moved the entries")
		}
		s.ShouldExpire = func(kv.Bucket) bool { return responsible }
		sweepUntil(extended-1, "move the entries", hasMovedAll)
		h.wantRecords(t, 200, 0)
		s.ShouldExpire = nil
		sweepUntil(extended, "expire the keys", func() bool { return e.Stats().Items == 0 })
	}
}

// One batch at a time would take 24 seconds for this backlog.
func TestSweeperAddsWorkersForOldBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := open(t)
		h.fill(t, "key", 20_000, time.Second)
		s := h.newLiveSweeper(t, 300*time.Millisecond)
		time.Sleep(time.Minute)
		go runFor(t, s, 4*time.Second)
		time.Sleep(1500 * time.Millisecond)
		if age := s.Backlog().Expiry; age < time.Minute {
			t.Errorf("got a backlog of %v during the round, want over a minute", age)
		}
		time.Sleep(3 * time.Second)
		if n, backlog := h.engine.Stats().Items, s.Backlog(); n > 0 || backlog != (sweep.Backlog{}) {
			t.Errorf("%d items remain, and the backlog is %+v", n, backlog)
		}
	})
}

func TestFailedExpiryIsRetriedAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := open(t)
		h.fill(t, "key", 1, time.Second)
		s, attempts := h.newLiveSweeper(t, 0), 0
		s.Expire = func([][]byte) { attempts++ }
		runFor(t, s, time.Minute)
		if age := s.Backlog().Expiry; attempts < 5 || attempts > 6 || age != 59*time.Second {
			t.Errorf("got %d attempts and a backlog of %v", attempts, age)
		}
	})
}

func TestBlockedTombstonesAreCountedWithoutReads(t *testing.T) {
	e := newCountingStore(t)
	h := openOver(t, e)
	for i := range 8000 {
		h.accept(t, fmt.Sprint("key", i), "", ballot(1), 0)
	}
	s := h.sweeper(0, false, nil)
	s.CheckPurge = func(_ context.Context, _ kv.Bucket, tombstones []sweep.Tombstone) []sweep.PurgeBlocker {
		return slices.Repeat([]sweep.PurgeBlocker{{Reason: sweep.BlockedByUnresponsive, Node: 1}}, len(tombstones))
	}
	h.sweepAll(t, s)
	e.reads.Store(0)
	h.sweepAll(t, s)
	if blocked := s.BlockedTombstones(); len(blocked) != 1 || blocked[0].Items != 8000 || e.reads.Load() > 16*buckets {
		t.Errorf("got %+v after %d reads", blocked, e.reads.Load())
	}
}

func TestNearlyFullStoreExpiresKeysOnTime(t *testing.T) {
	for _, full := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			e := newCountingStore(t)
			h := openOver(t, e)
			h.fill(t, "key", 10, 1300*time.Millisecond)
			e.full.Store(full)
			runFor(t, h.newLiveSweeper(t, 0), 1310*time.Millisecond)
			if items := e.Stats().Items; (items == 0) != full {
				t.Errorf("full: %v; %d items remain 10 ms after they expired", full, items)
			}
		})
	}
}

// stalledScans is a store whose scans do not start until release is closed.
type stalledScans struct {
	*countingStore
	release <-chan struct{}
}

func (e stalledScans) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	<-e.release
	return e.countingStore.Scan(b)
}

// The scan after a flush takes many minutes in a large store. Until it ends, the flushed items must
// not block the expiration of new ones, and must not be read in every round.
func TestFlushedItemsDoNotBlockExpiry(t *testing.T) {
	for _, responsible := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			const flushed = 1200 * buckets
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			e := stalledScans{newCountingStore(t), ctx.Done()}
			h := openOver(t, e)
			h.fill(t, "old", flushed, time.Second)
			h.applyTopology(t, h.top.Load().Flush(), nil)
			h.fill(t, "new", 100, 2*time.Second)
			s := h.newLiveSweeper(t, 0)
			s.ShouldExpire = func(kv.Bucket) bool { return responsible }
			e.reads.Store(0)
			var running sync.WaitGroup
			defer running.Wait()
			running.Go(func() { s.Run(ctx) })
			time.Sleep(29 * time.Second)
			maxReads := int64(3 * 8 * buckets)
			if responsible {
				maxReads = flushed + 100*4
				h.wantRecords(t, 0, 0)
			}
			if n := e.reads.Load(); n > maxReads {
				t.Errorf("responsible: %v; got %d reads, want at most %d", responsible, n, maxReads)
			}
		})
	}
}
