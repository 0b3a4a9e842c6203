package disk

import (
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

func mustDrop(t testing.TB, e *Engine, b kv.Bucket) {
	t.Helper()
	if err := e.DropBucket(b); err != nil {
		t.Fatal(err)
	}
}

// A drop of an empty bucket writes nothing. Any other drop removes everything, including a lone
// minimum ballot and unreadable records.
func TestDropWritesOnlyIfBucketIsNotEmpty(t *testing.T) {
	const bucket = 3
	key, at := []byte("k"), kv.MakeBallot(1, 1)
	write := func(t *testing.T, e *Engine, r store.Record) {
		d := newWaiter()
		e.Write(&store.Write{Bucket: bucket, Hash: 7, Key: key, Record: r, Callback: d})
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name      string
		setup     func(*testing.T, *Engine)
		wantWrite bool
	}{
		{"nothing", func(*testing.T, *Engine) {}, false},
		{"dropped before", func(t *testing.T, e *Engine) { write(t, e, benchRecord(at, key)); mustDrop(t, e, bucket) }, false},
		{"a value", func(t *testing.T, e *Engine) { write(t, e, benchRecord(at, key)) }, true},
		{"a tombstone", func(t *testing.T, e *Engine) { write(t, e, store.Record{Ballot: at, Promise: at, Tombstone: true}) }, true},
		{"a promise", func(t *testing.T, e *Engine) { write(t, e, store.Record{Promise: at}) }, true},
		{"a minimum ballot", func(t *testing.T, e *Engine) {
			if err := e.RaiseMinBallot(bucket, at); err != nil {
				t.Fatal(err)
			}
		}, true},
		{"a watermark", func(t *testing.T, e *Engine) { check(t, e.SetWatermark(bucket, historyWatermark)) }, true},
		{"the minimum ballot of a purge", func(t *testing.T, e *Engine) {
			write(t, e, benchRecord(at, key))
			if err := storetest.Purge(e, bucket, 7, key, at); err != nil {
				t.Fatal(err)
			}
		}, true},
		{"a corrupt record", func(t *testing.T, e *Engine) {
			if err := setRawKey(e, layout.AppendRecordKey(nil, bucket, 7, key), []byte("?")); err != nil {
				t.Fatal(err)
			}
		}, true},
		{"a malformed key", func(t *testing.T, e *Engine) {
			from, _ := layout.BucketRange(bucket)
			if err := setRawKey(e, append(from, 255), nil); err != nil {
				t.Fatal(err)
			}
		}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := vfs.NewCrashableMem()
			e := mustOpen(t, testConfig(mem))
			c.setup(t, e)
			syncs, log := e.Stats().Syncs, e.db.Metrics().WAL.BytesWritten
			mustDrop(t, e, bucket)
			if wrote := e.Stats().Syncs > syncs || e.db.Metrics().WAL.BytesWritten > log; wrote != c.wantWrite {
				t.Errorf("the drop wrote something: %v", wrote)
			}
			crashed := mem.CrashClone(vfs.CrashCloneCfg{})
			mustClose(t, e)
			e = mustOpen(t, testConfig(crashed))
			defer mustClose(t, e)
			for x, err := range e.Scan(bucket) {
				t.Errorf("found %+v, %v after the drop", x, err)
			}
			if f := e.MinBallot(bucket); f != 0 {
				t.Errorf("got minimum ballot %v, want 0", f)
			}
			checkCounts(t, e)
		})
	}
}

// A drop removes earlier pending writes, whether they are single or part of a run.
func TestDropAfterWrites(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	l := newLedger()
	entries, d := newRunEntries(l, 3, 0, 50)
	dropped := make(chan error, 1)
	withCommitsPaused(e, func() {
		if skipped := e.WriteNew(3, entries[1:], nil, &store.Write{Callback: d}); len(skipped) > 0 {
			t.Error(skipped)
		}
		e.Write(&store.Write{Bucket: 3, Hash: entries[0].Hash, Key: entries[0].Key, Record: entries[0].Record, Callback: l})
		go func() { dropped <- e.DropBucket(3) }()
		for e.buckets.dropGates[3].Load() == nil && len(dropped) == 0 {
			runtime.Gosched()
		}
	})
	if err := <-dropped; err != nil {
		t.Fatal(err)
	}
	if l.failed != nil {
		t.Error(l.failed)
	}
	for x, err := range e.Scan(3) {
		t.Fatalf("found %s, %v after the drop", x.Key, err)
	}
	if f, err := e.Head(3, entries[0].Hash, entries[0].Key); err != nil || f.Record.Ballot != 0 {
		t.Errorf("%+v, %v", f, err)
	}
	checkCounts(t, e)
}

// RaiseMinBallot takes full effect before the next exclusive op, such as a drop, runs.
func TestRaiseMinBallotCompletesBeforeDrop(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	waitForOps := func(n int) {
		for {
			e.commits.mu.Lock()
			queued := len(e.commits.exclusiveOps)
			e.commits.mu.Unlock()
			if queued >= n {
				return
			}
			runtime.Gosched()
		}
	}
	for n := range 100 {
		at := kv.MakeBallot(uint64(n+1), 1)
		results := make(chan error, 2)
		var seen kv.Ballot
		withCommitsPaused(e, func() {
			go func() { results <- e.RaiseMinBallot(3, at) }()
			waitForOps(1)
			go func() { results <- e.commits.runExclusive(func() error { seen = e.MinBallot(3); return nil }) }()
			waitForOps(2)
		})
		for range 2 {
			if err := <-results; err != nil {
				t.Fatal(err)
			}
		}
		if seen != at {
			t.Fatalf("the next op saw minimum ballot %v, want %v", seen, at)
		}
	}
}

// slowReads blocks one SSTable read until resume is closed.
type slowReads struct {
	armed   atomic.Bool
	reading chan struct{}
	resume  chan struct{}
}

func (s *slowReads) String() string { return "slow reads" }

func (s *slowReads) MaybeError(op errorfs.Op) error {
	if op.Kind.ReadOrWrite() == errorfs.OpIsRead && strings.HasSuffix(op.Path, ".sst") && s.armed.CompareAndSwap(true, false) {
		close(s.reading)
		<-s.resume
	}
	return nil
}

// While a drop counts its bucket, only writes to that bucket are blocked.
func TestDropDoesNotBlockOtherBuckets(t *testing.T) {
	s := &slowReads{reading: make(chan struct{}), resume: make(chan struct{})}
	mem, l := vfs.NewMem(), newLedger()
	e := mustOpen(t, testConfig(mem))
	entries, d := newRunEntries(l, 3, 0, 500) // Several blocks: Open caches those with metadata
	e.WriteNew(3, entries, nil, &store.Write{Callback: d})
	mustBarrier(t, e)
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	e = mustOpen(t, testConfig(errorfs.Wrap(mem, s)))
	defer mustClose(t, e)
	waitForTableStats(e)
	s.armed.Store(true)
	dropped, sameBucket, otherBucket := make(chan error, 1), newWaiter(), newWaiter()
	go func() { dropped <- e.DropBucket(3) }()
	<-s.reading
	e.Write(&store.Write{Bucket: 9, Hash: 1, Key: []byte("k"), Record: benchRecord(1<<16, nil), Callback: otherBucket})
	select {
	case err := <-otherBucket:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute): // Only reached on a deadlock
		t.Error("a write to another bucket is blocked by the drop")
	}
	go e.Write(&store.Write{Bucket: 3, Hash: entries[0].Hash, Key: entries[0].Key, Record: benchRecord(1<<16, nil), Callback: sameBucket})
	if len(dropped) > 0 {
		t.Error("the drop finished without reading the bucket")
	}
	close(s.resume)
	if err := <-dropped; err != nil {
		t.Error(err)
	}
	if err := sameBucket.wait(); err != nil { // The write runs after the drop and finds no record
		t.Error(err)
	}
	checkCounts(t, e)
}

// A concurrent write is ordered before or after a drop. It never replaces a dropped record.
func TestDropIsAtomicWithConcurrentWrites(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	key, old, d := []byte("k"), kv.MakeBallot(1, 1), newWaiter()
	for range testenv.ByTier(400, 2000) {
		e.Write(&store.Write{Bucket: 3, Hash: 7, Key: key, Record: benchRecord(old, key), Callback: d})
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
		dropped := make(chan error, 1)
		go func() { dropped <- e.DropBucket(3) }()
		for at := old; len(dropped) == 0; at += 1 << 16 {
			e.Write(&store.Write{Bucket: 3, Hash: 7, Key: key, ExpectedBallot: at, ExpectedPromise: at, Record: benchRecord(at+1<<16, key), Callback: d})
			if err := d.wait(); errors.Is(err, store.ErrConflict) {
				break
			} else if err != nil {
				t.Fatal(err)
			}
		}
		if err := <-dropped; err != nil {
			t.Fatal(err)
		}
		if f, err := e.Head(3, 7, key); err != nil || f.Record.Ballot != 0 {
			t.Fatalf("ballot %v replaced a dropped record, %v", f.Record.Ballot, err)
		}
	}
	checkCounts(t, e)
}

// BenchmarkDrop drops empty buckets, as every start does, and large ones. For large ones it reports
// the maximum latency of concurrent writes to another bucket.
func BenchmarkDrop(b *testing.B) {
	b.Run("nothing", func(b *testing.B) {
		cfg := testConfig(nil)
		cfg.Dir, cfg.Buckets = b.TempDir(), 1024
		e := mustOpen(b, cfg)
		defer mustClose(b, e)
		syncs := e.Stats().Syncs
		for i := range b.N {
			mustDrop(b, e, kv.Bucket(i%cfg.Buckets))
		}
		b.ReportMetric(float64(e.Stats().Syncs-syncs)/float64(b.N), "syncs/op")
	})
	b.Run("large", func(b *testing.B) {
		cfg := testConfig(nil)
		cfg.Dir, cfg.CacheBytes = b.TempDir(), 64<<20
		e := mustOpen(b, cfg)
		defer mustClose(b, e)
		var waited time.Duration
		for b.Loop() {
			b.StopTimer()
			copyBucket(b, e, store.Engine.WriteNew, 1, 200_000, 100, incompressibleBytes(1<<17))
			if err := e.db.Flush(); err != nil {
				b.Fatal(err)
			}
			var stop atomic.Bool
			maxLatency := make(chan time.Duration)
			go func() { maxLatency <- writeToOtherBucket(b, e, &stop) }()
			b.StartTimer()
			mustDrop(b, e, 1)
			b.StopTimer()
			stop.Store(true)
			waited += <-maxLatency
			b.StartTimer()
		}
		b.ReportMetric(float64(waited.Milliseconds())/float64(b.N), "longest-wait-ms")
	})
}

// writeToOtherBucket writes until stop is set, and returns the maximum latency.
func writeToOtherBucket(b *testing.B, e *Engine, stop *atomic.Bool) (maxLatency time.Duration) {
	d := newWaiter()
	for n := uint64(1); !stop.Load(); n++ {
		start := time.Now()
		at := e.Stats().Writes
		e.Write(&store.Write{Bucket: 2, Hash: n, Key: copyKey(2, uint64(at)<<20|n), Record: benchRecord(1<<16, nil), Callback: d})
		if err := d.wait(); err != nil {
			b.Error(err)
		}
		maxLatency = max(maxLatency, time.Since(start))
	}
	return maxLatency
}
