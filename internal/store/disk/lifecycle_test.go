package disk

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
)

// The tests in this file close or fail a store while it has work.

// durableOperations returns the operations that need the committer. The key "old" must hold expiringRecord(5).
func durableOperations(s *smallStore) map[string]func() error {
	old := store.DueEntry{Due: 4, Hash: testHash("old"), Key: []byte("old")}
	rewrites := []store.Write{{Bucket: 1, Hash: old.Hash, Key: old.Key}}
	return map[string]func() error{
		"Write": func() error { return s.write(newWrite("new", store.Record{}, itemAt(1, 1))) },
		"Purge": func() error { return storetest.Purge(s, 1, old.Hash, old.Key, expiringRecord(5).Ballot) },
		"PurgeAll": func() error {
			requests := []store.PurgeRequest{{Hash: old.Hash, Key: old.Key, Ballot: expiringRecord(5).Ballot}}
			s.PurgeAll(1, requests)
			return requests[0].Err
		},
		"rewriteItems":   func() error { return s.rewriteItems(rewrites) },
		"DropBucket":     func() error { return s.DropBucket(1) },
		"RaiseMinBallot": func() error { return s.RaiseMinBallot(2, 7) },
		"SetWatermark":   func() error { return s.SetWatermark(2, historyWatermark) },
		"SetGeneration":  func() error { return s.SetGeneration(7) },
		"SetSweptEpoch":  func() error { return s.SetSweptEpoch(7) },
		"BackfillDue":    func() error { return s.BackfillDue(1) },
		"RemoveStaleDue": func() error { return s.RemoveStaleDue(1, []store.DueEntry{old}) },
		"BackfillTerms":  func() error { return s.BackfillTerms(1, allHashes[0]) },
		"RemoveTerms":    func() error { _, err := s.RemoveTerms(make([]store.Candidate, 1)); return err },
		"DropIndex":      func() error { return s.DropIndex(1) },
		"SaveCheckpoint": func() error { return s.SaveCheckpoint([]byte("saved")) },
	}
}

// expectStopped checks that all operations return want, and that none has published its effect.
func expectStopped(s *smallStore, want error) {
	s.t.Helper()
	operations := durableOperations(s)
	operations["Get"] = func() error { _, err := s.get("old"); return err }
	operations["Scan"] = func() error { return lastError(s.Scan(1)) }
	operations["ScanDue"] = func() error { return lastError(s.ScanDue(1, store.DueNow, store.MaxDue)) }
	operations["Barrier"] = func() error { return s.startBarrier(store.Write{}).wait() }
	if errors.Is(want, store.ErrClosed) { // They would use Pebble or the directory
		for _, name := range []string{"Write", "Purge", "PurgeAll", "rewriteItems", "SaveCheckpoint"} {
			delete(operations, name)
		}
	}
	for name, operation := range operations {
		if err := operation(); !errors.Is(err, want) {
			s.t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
	if s.buckets.hasMetadata(2) || s.Generation() != 0 || s.SweptEpoch() != 0 || hasFile(s.dir, layout.CheckpointFile) {
		s.t.Error("a failed operation has an effect")
	}
}

// openWithWALFault returns a store whose WAL fails at the first operation of a kind.
func openWithWALFault(t *testing.T, policy SyncPolicy, matches func(errorfs.Op) bool) *smallStore {
	isOnWAL := func(op errorfs.Op) bool { return matches(op) && strings.HasSuffix(op.Path, ".log") }
	p := &faultInjector{matches: isOnWAL, at: 1, err: syscall.EIO}
	s := openSmallStore(t, func(cfg *Config) { cfg.FS, cfg.Sync = errorfs.Wrap(cfg.FS, p), policy })
	s.SetIndexer(byValue)
	s.put("old", expiringRecord(5))
	p.armed.Store(true)
	return s
}

func TestEveryOperationReportsFailedCommit(t *testing.T) {
	for name := range durableOperations(nil) {
		s := openWithWALFault(t, SyncAlways, isFileWriteOp)
		if err := durableOperations(s)[name](); !errors.Is(err, store.ErrFailed) {
			t.Errorf("%s: got %v", name, err)
		}
		expectStopped(s, store.ErrFailed)
	}
}

// Under a weak sync policy, the forced fsync can fail after the commit has succeeded.
func TestFailedForcedSyncIsReported(t *testing.T) {
	for _, name := range []string{"RaiseMinBallot", "SetWatermark", "Barrier"} {
		s := openWithWALFault(t, SyncOff, isSyncOp)
		operations := durableOperations(s)
		operations["Barrier"] = func() error {
			var forced waiter
			withCommitsPaused(s.Engine, func() {
				forced = s.startBarrier(store.Write{ForceSync: true})
				s.startBarrier(store.Write{}) // It must not cancel the fsync
			})
			return forced.wait()
		}
		check(t, s.startBarrier(store.Write{}).wait())
		if err := operations[name](); !errors.Is(err, store.ErrFailed) {
			t.Errorf("%s: got %v", name, err)
		}
		<-s.health.committerDone
		expectStopped(s, store.ErrFailed)
	}
}

// All queued and in-flight work ends as soon as the store fails, although the disk still blocks the committer.
func TestFailureEndsAllPendingWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk *blockSyncFS
		s := openSmallStore(t, func(cfg *Config) {
			disk = &blockSyncFS{FS: cfg.FS}
			cfg.FS = disk
		})
		pending := map[string]waiter{}
		startWork := func(key string) {
			pending["write "+key] = s.startWrite(newWrite(key, store.Record{}, itemAt(1, 1)))
			_, pending["run "+key] = s.startWriteNew("run "+key, itemAt(1, 1))
			pending["barrier "+key] = s.startBarrier(store.Write{})
			pending["key barrier "+key] = s.startBarrier(*newWrite(key, store.Record{}, store.Record{}))
		}
		gate := make(chan struct{})
		defer close(gate)
		disk.gate.Store(&gate)
		withCommitsPaused(s.Engine, func() { startWork("in flight") })
		synctest.Wait()
		startWork("queued")
		exclusive := newWaiter()
		pending["exclusive operation"] = exclusive
		go func() { exclusive <- s.SetGeneration(1) }()
		synctest.Wait()
		s.health.fail(syscall.EIO)
		synctest.Wait()
		pending["late key barrier"] = s.startBarrier(*newWrite("queued", store.Record{}, store.Record{}))
		for name, done := range pending {
			if len(done) == 0 || !errors.Is(done.wait(), store.ErrFailed) {
				t.Errorf("%s has not ended with ErrFailed", name)
			}
		}
	})
}

// A scan that is running must not continue to read a failed store. The failure is not counted as corruption.
func TestFailureEndsScans(t *testing.T) {
	s := openSmallStore(t)
	s.SetIndexer(byValue)
	for i := range uint64(3) {
		s.put(fmt.Sprint(i), itemAt(i+1, 10))
	}
	var results []error
	first, last := store.TermBounds(1)
	for _, err := range s.Scan(1) {
		if results = append(results, err); len(results) > 1 {
			continue
		}
		for _, err := range s.ScanCandidates(store.Candidate{Term: first}, last) {
			results = append(results, err)
			s.health.fail(syscall.EIO)
		}
	}
	if len(results) != 4 || !errors.Is(results[2], store.ErrFailed) || !errors.Is(results[3], store.ErrFailed) {
		t.Errorf("the scans yielded %v", results)
	}
	if n := s.Stats().Corrupt; n != 0 {
		t.Errorf("%d records are counted as corrupt", n)
	}
}

// Pebble may still use its files after a fatal error, so Close keeps the directory locked.
func TestFatalErrorInPebbleStopsStore(t *testing.T) {
	s := openSmallStore(t)
	var pebbleJob sync.WaitGroup
	pebbleJob.Go(func() {
		pebbleLogger{s.health}.Fatalf("fatal")
		t.Error("Fatalf has returned")
	})
	pebbleJob.Wait()
	if err := s.Close(); !errors.Is(err, store.ErrFailed) {
		t.Errorf("Close returned %v", err)
	}
	if _, err := Open(s.cfg); !errors.Is(err, layout.ErrInUse) {
		t.Fatalf("Open returned %v", err)
	}
	closeAbandonedPebble(t, s.Engine)
}

func TestOnlyUnexpectedBackgroundErrorsStopStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for cause, want := range map[error]bool{
			pebble.ErrCancelledCompaction: false, pebble.ErrCorruption: false, syscall.ENOSPC: false, syscall.EIO: true,
		} {
			e := newEngine(testConfig(nil))
			if e.db.onBackgroundError(cause); e.health.hasFailed.Load() != want {
				t.Errorf("%v has stopped the store: %t", cause, !want)
			}
		}
	})
}

// Close completes all pending work, releases everything, and leaves a store that rejects operations.
func TestCloseReleasesEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // The bubble also checks that all goroutines end
		var handles *handleCountingFS
		s := openSmallStore(t, func(cfg *Config) {
			handles = &handleCountingFS{FS: cfg.FS}
			cfg.FS, cfg.SyncedFile, cfg.Sync = handles, "synced", SyncInterval
		})
		s.put("old", expiringRecord(5))
		closed := newWaiter()
		var pending []waiter
		withCommitsPaused(s.Engine, func() {
			_, run := s.startWriteNew("run", itemAt(1, 1))
			pending = append(pending, run, s.startWrite(newWrite("k", store.Record{}, itemAt(1, 1))), closed)
			go func() { closed <- s.Close() }()
			synctest.Wait()
			if err := s.write(newWrite("late", store.Record{}, itemAt(1, 1))); !errors.Is(err, store.ErrClosed) {
				t.Errorf("a write during Close: got %v", err)
			}
			if isWritten, _ := s.startWriteNew("late", itemAt(1, 1)); isWritten {
				t.Error("WriteNew has written a record during Close")
			}
		})
		for _, done := range pending {
			check(t, done.wait())
		}
		expectStopped(s, store.ErrClosed)
		n := handles.open.Load()
		if n != 0 || s.mem.shards[0].cache.memory != nil || hasFile(s.dir, layout.UnsyncedFile) {
			t.Errorf("%d files are open, or the cache or the marker remains", n)
		}
		if err := s.Close(); !errors.Is(err, store.ErrClosed) {
			t.Errorf("the second Close returned %v", err)
		}
	})
}

// Pebble panics if it is used after it was closed. Close therefore waits for each of its users.
func TestCloseWaitsForUsersOfPebble(t *testing.T) {
	for name, start := range map[string]func(*smallStore) (finish func()){
		"a drop": func(s *smallStore) func() {
			check(s.t, s.delayClose())
			return s.background.Done
		},
		"a reclaim job": func(s *smallStore) func() {
			finished := make(chan struct{})
			s.reclaim.startReclaimJob(func() error { <-finished; return nil })
			return func() { close(finished) }
		},
		"the lookup of a large value": func(s *smallStore) func() {
			header := appendStored(nil, []byte("k"), new(itemAt(1, maxUncachedBlock+1)), store.Extension{})
			size := s.db.bodies.reserve([]byte("k"), header)
			return func() { s.db.bodies.release(size) }
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, closed := openSmallStore(t), newWaiter()
			finish := start(s)
			go func() { closed <- s.Close() }()
			if synctest.Wait(); len(closed) > 0 {
				t.Errorf("Close has not waited for %s", name)
			}
			finish()
			check(t, closed.wait())
		})
	}
}

// startUntilBlocked runs f on a new goroutine, until it ends or waits for a mutex.
func startUntilBlocked(f func() error) waiter {
	done := newWaiter()
	go func() { done <- f() }()
	for dump := make([]byte, 1<<20); len(done) == 0; runtime.Gosched() {
		for stack := range strings.SplitSeq(string(dump[:runtime.Stack(dump, true)]), "\n\n") {
			if strings.Contains(stack, "[sync.Mutex.Lock") && strings.Contains(stack, "startUntilBlocked.func") {
				return done
			}
		}
	}
	return done
}

// A write that has passed its checks, but is not queued yet, precedes each of these operations.
func TestOperationsWaitForAdmittedWrite(t *testing.T) {
	next := itemAt(2, 10)
	for name, operation := range map[string]func(*smallStore) error{
		"Close":      func(s *smallStore) error { return s.Close() },
		"DropBucket": func(s *smallStore) error { return s.DropBucket(1) },
		"SetIndexer": func(s *smallStore) error { s.SetIndexer(nil); return nil },
		"Scan": func(s *smallStore) error {
			for entry, err := range s.Scan(1) {
				if err != nil || entry.Record.Ballot != next.Ballot {
					return errors.Join(errors.New("the scan lacks the write"), err)
				}
			}
			return nil
		},
	} {
		s := openSmallStore(t)
		s.put("k", itemAt(1, 10))
		var done waiter
		s.SetIndexer(&store.Indexer{Extract: byValue.Extract, OnOutdated: func(uint64, []byte) {
			done = startUntilBlocked(func() error { return operation(s) })
			select {
			case <-s.health.committerDone:
				t.Errorf("%s has stopped the committer", name)
			default:
			}
			if len(done) > 0 {
				t.Errorf("%s has not waited", name)
			}
		}})
		written := s.startWrite(newWrite("k", itemAt(1, 10), next))
		if t.Failed() {
			return
		}
		check(t, errors.Join(written.wait(), done.wait()))
	}
}

// During a drop, a second drop and a write wait, and WriteNew skips its records.
func TestBlockedBucketAdmitsNoChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openSmallStore(t)
		unblock := s.blockBucket(1)
		written, dropped := newWaiter(), newWaiter()
		go func() { written <- s.write(newWrite("k", store.Record{}, itemAt(1, 1))) }()
		go func() { dropped <- s.DropBucket(1) }()
		isWritten, _ := s.startWriteNew("run", itemAt(1, 1))
		if synctest.Wait(); isWritten || len(written)+len(dropped) > 0 {
			t.Error("the bucket is not blocked")
		}
		unblock()
		check(t, errors.Join(written.wait(), dropped.wait()))
		checkCounts(t, s.Engine)
	})
}

// Only SyncInterval fsyncs an idle store, and the interval defaults to a second.
func TestSyncIntervalBoundsLoss(t *testing.T) {
	for _, c := range []struct {
		policy         SyncPolicy
		interval, wait time.Duration
		want           int64
	}{{SyncInterval, 0, time.Second, 1}, {SyncInterval, time.Minute, time.Second, 0}, {SyncOff, 0, time.Second, 0}} {
		synctest.Test(t, func(t *testing.T) {
			s := openSmallStore(t, func(cfg *Config) { cfg.Sync, cfg.SyncInterval = c.policy, c.interval })
			s.put("k", itemAt(1, 1))
			before := s.Stats().Syncs
			synctest.Sleep(c.wait)
			if got := s.Stats().Syncs - before; got != c.want {
				t.Errorf("%+v: got %d fsyncs", c, got)
			}
			if got := s.SyncDurations(); got.Count() == 0 {
				t.Error("no fsync was measured")
			}
		})
	}
}

func TestBucketCountLimits(t *testing.T) {
	for buckets, isValid := range map[int]bool{-1: false, 1: true, 1 << 16: true, 1<<16 + 1: false} {
		cfg := smallConfig(vfs.NewMem())
		cfg.Buckets = buckets
		e, err := Open(cfg)
		if (err == nil) != isValid {
			t.Errorf("%d buckets: got %v", buckets, err)
		}
		if err == nil {
			last := kv.Bucket(buckets - 1)
			check(t, errors.Join(e.RaiseMinBallot(last, 1), e.DropBucket(last), e.Close()))
		}
	}
}

func TestConfigDefaults(t *testing.T) {
	var cfg Config
	cfg.setDefaults()
	hasFileLimit := cfg.MaxOpenFiles >= MinOpenFiles && cfg.MaxOpenFiles <= MaxOpenFiles
	if cfg.Buckets != kv.DefaultBuckets || cfg.CacheBytes != 256<<20 || !hasFileLimit {
		t.Errorf("got %+v", cfg)
	}
	if cfg.Log == nil || cfg.Now() == 0 || (runtime.GOOS == "linux" && readFileLimit() == 0) {
		t.Error("the log, the clock or the limit on open files is missing")
	}
}
