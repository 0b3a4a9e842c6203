package disk

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// The cache is tiny, so records are constantly evicted and reloaded. A read must never return a
// ballot older than that of a write that had returned before the read started.
func TestNoStaleReads(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	cfg := testConfig(vfs.NewMem())
	cfg.CacheBytes = 1 // The minimum size
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	const keys, writers, readers = 24, 4, 4
	rounds := uint64(testenv.ByTier(100, 400))
	var applied, durable [keys]atomic.Uint64
	filler := make([]byte, 1500) // A few of these fill a shard
	var stop atomic.Bool
	var wg, rg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			d := newWaiter()
			for n := uint64(1); n <= rounds; n++ {
				for k := w; k < keys; k += writers {
					h := uint64(k)
					// The value repeats the ballot.
					r := benchRecord(kv.Ballot(n<<16), binary.LittleEndian.AppendUint64(filler[:len(filler):len(filler)], n))
					e.Write(&store.Write{
						Bucket: kv.Bucket(k % storetest.Buckets), Hash: h, Key: fmt.Append(nil, k),
						ExpectedBallot: kv.Ballot((n - 1) << 16), ExpectedPromise: kv.Ballot((n - 1) << 16), Record: r, Callback: d,
					})
					applied[k].Store(n)
					if err := d.wait(); err != nil {
						t.Error(err)
						return
					}
					durable[k].Store(n)
				}
			}
		})
	}
	for range readers {
		rg.Go(func() {
			var dst []byte
			for i := 0; !stop.Load(); i++ {
				k := i * 7 % keys
				minCounter := applied[k].Load()
				f, v, err := e.Get(kv.Bucket(k%storetest.Buckets), uint64(k), fmt.Append(nil, k), dst[:0], 1)
				if err != nil {
					t.Error(err)
					return
				}
				dst = v
				got := f.Record.Ballot.Counter()
				if got < minCounter {
					t.Errorf("key %d: got counter %d after the write of %d had returned", k, got, minCounter)
					return
				}
				if got != 0 && binary.LittleEndian.Uint64(v[len(v)-8:]) != got {
					t.Errorf("key %d: the value does not match the ballot", k)
					return
				}
			}
		})
	}
	wg.Wait()
	stop.Store(true)
	rg.Wait()
	if st := e.Stats(); st.CacheMisses == 0 {
		t.Error("no read missed the cache, so the test proves nothing")
	}
}

// A write, purge or drop lands between a Pebble lookup and the validation of its result.
func TestLookupDetectsConcurrentChange(t *testing.T) {
	key := []byte("k")
	for _, c := range []struct {
		name     string
		overtake func(e *Engine) error
		want     kv.Ballot
	}{
		{"write", func(e *Engine) error {
			d := newWaiter()
			e.Write(&store.Write{Bucket: 1, Hash: 4, Key: key, ExpectedBallot: 1 << 16, ExpectedPromise: 1 << 16, Record: benchRecord(2<<16, []byte("new")), Callback: d})
			return d.wait()
		}, 2 << 16},
		{"purge", func(e *Engine) error { return storetest.Purge(e, 1, 4, key, 1<<16) }, 0},
		{"drop", func(e *Engine) error { return e.DropBucket(1) }, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := vfs.NewMem()
			e := mustOpen(t, testConfig(mem))
			d := newWaiter()
			e.Write(&store.Write{Bucket: 1, Hash: 4, Key: key, Record: benchRecord(1<<16, []byte("old")), Callback: d})
			if err := d.wait(); err != nil {
				t.Fatal(err)
			}
			mustClose(t, e)
			e = mustOpen(t, testConfig(mem)) // Empties the cache
			defer func() { mustClose(t, e) }()
			overtaken := false
			e.db.testHookLoaded = func() {
				if !overtaken {
					overtaken = true
					if err := c.overtake(e); err != nil {
						t.Error(err)
					}
				}
			}
			for range 2 { // The second read checks that no stale record was cached
				f, _, err := e.Get(1, 4, key, nil, 0)
				if err != nil || f.Record.Ballot != c.want {
					t.Errorf("found %v, want %v (%v)", f.Record.Ballot, c.want, err)
				}
			}
			if !overtaken {
				t.Error("the record did not come from the disk")
			}
			// The lookup of a write must detect the change too.
			mustClose(t, e)
			e = mustOpen(t, testConfig(mem))
			overtaken = false
			e.db.testHookLoaded = func() {
				if !overtaken {
					overtaken = true
					w := newWaiter()
					e.Write(&store.Write{Bucket: 1, Hash: 4, Key: key, ExpectedBallot: c.want, ExpectedPromise: c.want, Record: benchRecord(3<<16, nil), Callback: w})
					if err := w.wait(); err != nil {
						t.Error(err)
					}
				}
			}
			e.Write(&store.Write{Bucket: 1, Hash: 4, Key: key, ExpectedBallot: c.want, ExpectedPromise: c.want, Record: benchRecord(4<<16, nil), Callback: d})
			if err := d.wait(); !errors.Is(err, store.ErrConflict) {
				t.Errorf("two writes replaced the same record: %v", err)
			}
			checkCounts(t, e)
		})
	}
}

// blockSyncFS blocks every fsync while gate is set.
type blockSyncFS struct {
	vfs.FS
	gate atomic.Pointer[chan struct{}]
}

func (h *blockSyncFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := h.FS.Create(name, c)
	return &blockSyncFile{f, h}, err
}

func (h *blockSyncFS) ReuseForWrite(a, b string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := h.FS.ReuseForWrite(a, b, c)
	return &blockSyncFile{f, h}, err
}

type blockSyncFile struct {
	vfs.File
	h *blockSyncFS
}

func (f *blockSyncFile) SyncData() error {
	if g := f.h.gate.Load(); g != nil {
		<-*g
	}
	return f.File.SyncData()
}

// While an fsync is blocked, reads see the writes as unsynced and no write completes.
func TestReadsReportUnsyncedWrites(t *testing.T) {
	fs := &blockSyncFS{FS: vfs.NewCrashableMem()}
	cfg := testConfig(fs)
	cfg.CacheBytes = 1
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	gate := make(chan struct{})
	fs.gate.Store(&gate)

	first, second, barrierDone := newWaiter(), newWaiter(), newWaiter()
	write := func(d waiter, expect kv.Ballot, r store.Record) {
		e.Write(&store.Write{Bucket: 1, Hash: 4, Key: []byte("k"), ExpectedBallot: expect, ExpectedPromise: expect, Record: r, Callback: d})
	}
	checkRead := func(ballot kv.Ballot, unsynced bool) {
		t.Helper()
		f, _, err := e.Get(1, 4, []byte("k"), nil, store.NoAccess)
		if err != nil || f.Record.Ballot != ballot || f.Unsynced != unsynced {
			t.Fatalf("found %v unsynced %v (%v), want %v %v", f.Record.Ballot, f.Unsynced, err, ballot, unsynced)
		}
	}
	write(first, 0, benchRecord(1<<16, make([]byte, 4000)))
	checkRead(1<<16, true)
	// Wait until Pebble has the group and only the fsync remains.
	for e.db.Metrics().WAL.BytesIn == 0 || e.mem.pendingBytes.Load() == 0 {
	}
	checkRead(1<<16, true)
	write(second, 1<<16, benchRecord(2<<16, []byte("new")))
	checkRead(2<<16, true)
	write(second, 1<<16, benchRecord(2<<16, nil))
	if err := second.wait(); !errors.Is(err, store.ErrConflict) {
		t.Fatalf("a write that conflicts with a pending one: %v", err)
	}
	e.Barrier(&store.Write{Callback: barrierDone})
	if len(first)+len(second)+len(barrierDone) != 0 {
		t.Fatal("a write completed before the fsync")
	}
	fs.gate.Store(nil)
	close(gate)
	for _, d := range []waiter{first, second, barrierDone} {
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	checkRead(2<<16, false)
}

// Pending writes are bounded, and they drain once the disk continues.
func TestBackPressure(t *testing.T) {
	fs := &blockSyncFS{FS: vfs.NewMem()}
	cfg := testConfig(fs)
	cfg.MaxPendingBytes = testenv.ByTier[int64](1<<20, 0)
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	gate := make(chan struct{})
	fs.gate.Store(&gate)
	const n = 128 // Twice the limit
	value := make([]byte, 2*cmp.Or(cfg.MaxPendingBytes, maxPendingBytes)/n)
	d := make(waiter, n)
	for i := range n {
		e.Write(&store.Write{Hash: uint64(i), Key: fmt.Append(nil, i), Record: benchRecord(1<<16, value), Callback: d})
	}
	busy := len(d)
	for range busy {
		if err := d.wait(); !errors.Is(err, store.ErrBusy) {
			t.Fatal(err)
		}
	}
	if busy == 0 || busy > n*2/3 {
		t.Errorf("%d of %d writes were rejected", busy, n)
	}
	fs.gate.Store(nil)
	close(gate)
	for range n - busy {
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	if pending := e.mem.pendingBytes.Load(); pending != 0 {
		t.Errorf("got %d pending bytes, want 0", pending)
	}
	checkCounts(t, e)
}

func TestAllocs(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	key, value := []byte("some-key"), make([]byte, 100)
	d := newWaiter()
	w := &store.Write{Bucket: 1, Hash: 4, Key: key, Callback: d}
	ballot := kv.Ballot(0)
	write := func() {
		w.ExpectedBallot, w.ExpectedPromise, w.Record = ballot, ballot, benchRecord(ballot+1<<16, value)
		ballot += 1 << 16
		e.Write(w)
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	write()
	dst := make([]byte, 0, 1024)
	if n := testing.AllocsPerRun(1000, func() {
		if f, _, err := e.Get(1, 4, key, dst, 1); err != nil || f.Record.Ballot != ballot {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("a cached get allocates %v times", n)
	}
	if n := testing.AllocsPerRun(1000, func() {
		if f, err := e.Head(1, 4, key); err != nil || f.Record.Ballot != ballot {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("a cached head allocates %v times", n)
	}
	if n := testing.AllocsPerRun(5000, write); n > 0.5 {
		t.Errorf("a write allocates %v times", n)
	}
}

// A barrier for one key completes with the fsync of that key's last write, and no earlier.
func TestKeyBarrierWaitsForOneFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := &blockSyncFS{FS: vfs.NewMem()}
		e := mustOpen(t, testConfig(fs))
		defer mustClose(t, e)
		synctest.Wait()
		gate := make(chan struct{})
		defer close(gate)
		fs.gate.Store(&gate)
		write := func(key string, old kv.Ballot, isLazy bool) {
			e.Write(&store.Write{Key: []byte(key), ExpectedBallot: old, ExpectedPromise: old, Record: benchRecord(old+1<<16, nil), LazySync: isLazy, Callback: newWaiter()})
			synctest.Wait()
		}
		write("once", 0, true)
		write("twice", 0, false)
		write("twice", 1<<16, false)
		once, twice := newWaiter(), newWaiter()
		e.Barrier(&store.Write{Key: []byte("once"), Callback: once})
		e.Barrier(&store.Write{Key: []byte("twice"), Callback: twice})
		for fsyncs, want := range [][2]int{{0, 0}, {1, 0}, {1, 1}} {
			if fsyncs > 0 {
				gate <- struct{}{}
			}
			synctest.Wait()
			if got := [2]int{len(once), len(twice)}; got != want {
				t.Errorf("after %d fsyncs, the completed barriers are %v, want %v", fsyncs, got, want)
			}
		}
	})
}
