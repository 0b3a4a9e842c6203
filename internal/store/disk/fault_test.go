package disk

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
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

// faultInjector fails the at-th matching operation, and all later ones if it is persistent.
type faultInjector struct {
	matches    func(errorfs.Op) bool
	at         int64
	persistent bool
	err        error
	seen       atomic.Int64
	armed      atomic.Bool
	fired      atomic.Bool
}

func (p *faultInjector) String() string { return "fault injector" }

func (p *faultInjector) MaybeError(op errorfs.Op) error {
	if !p.armed.Load() || !p.matches(op) {
		return nil
	}
	n := p.seen.Add(1)
	if n == p.at || p.persistent && n > p.at {
		p.fired.Store(true)
		return p.err
	}
	return nil
}

func isSyncOp(op errorfs.Op) bool {
	switch op.Kind {
	case errorfs.OpFileSync, errorfs.OpFileSyncData:
		return true
	}
	return false
}

func isFileWriteOp(op errorfs.Op) bool { return op.Kind == errorfs.OpFileWrite }

func isWriteOp(op errorfs.Op) bool { return op.Kind.ReadOrWrite() == errorfs.OpIsWrite }

func isManifestWriteOp(op errorfs.Op) bool {
	return isWriteOp(op) && strings.Contains(op.Path, "MANIFEST")
}

// TestFaults fails each write and each fsync of a small workload in turn. Every write completes,
// acknowledged writes survive, and OnFailure is called.
func TestFaults(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct {
		name    string
		matches func(errorfs.Op) bool
		err     error
		step    int64
	}{
		{"EIO on sync", isSyncOp, syscall.EIO, 1},
		{"EIO on write", isFileWriteOp, syscall.EIO, 1},
		{"ENOSPC on sync", isSyncOp, syscall.ENOSPC, 1},
		{"EIO on anything", isWriteOp, syscall.EIO, 3},
		{"EIO on manifest", isManifestWriteOp, syscall.EIO, 1},
	} {
		for _, persistent := range []bool{false, true} {
			name := c.name
			if persistent {
				name += ", persistent"
			}
			t.Run(name, func(t *testing.T) {
				for at := int64(1); ; at += c.step * faultStride(3) {
					p := &faultInjector{matches: c.matches, at: at, persistent: persistent, err: c.err}
					testFault(t, p)
					if t.Failed() {
						t.Fatalf("failed at operation %d", at)
					}
					if !p.fired.Load() {
						return
					}
				}
			})
		}
	}
}

func testFault(t *testing.T, p *faultInjector) {
	mem := vfs.NewCrashableMem()
	failures := make(chan error, 2)
	cfg := testConfig(errorfs.Wrap(mem, p))
	cfg.OnFailure = func(err error) { failures <- err }
	e := mustOpen(t, cfg)
	p.armed.Store(true)
	rng := rand.New(rand.NewPCG(uint64(p.at), 9))

	acked := map[string]kv.Ballot{}
	written := map[string]kv.Ballot{}
	done := make(waiter, 1)
	var failure error
	for i := 0; i < 24 && failure == nil; i++ {
		key := fmt.Sprintf("key-%d", rng.IntN(5))
		old := written[key]
		b := kv.MakeBallot(old.Counter()+1, 1)
		written[key] = b
		h := testHash(key)
		e.Write(&store.Write{
			Bucket: kv.Bucket(h % storetest.Buckets), Hash: h, Key: []byte(key),
			ExpectedBallot: old, ExpectedPromise: old, Record: crashRecord(key, b), Callback: done,
		})
		if failure = done.wait(); failure == nil {
			acked[key] = b
		}
		if i == 11 && failure == nil {
			// Flush to exercise SSTables and the manifest. The call can block if the fault persists.
			if e.delayClose() == nil {
				go func() {
					defer e.background.Done()
					defer func() { _ = recover() }() // Pebble panics if it cannot rotate the WAL
					_, _ = e.db.AsyncFlush()
				}()
			}
		}
	}
	if failure != nil {
		if !errors.Is(failure, store.ErrFailed) {
			t.Errorf("a write failed with %v", failure)
		}
		if err := <-failures; !errors.Is(err, store.ErrFailed) {
			t.Errorf("OnFailure got %v, want ErrFailed", err)
		}
		// Every operation returns ErrFailed.
		e.Write(&store.Write{Key: []byte("k"), Record: benchRecord(1<<16, nil), Callback: done})
		barrierDone := make(waiter, 1)
		e.Barrier(&store.Write{Callback: barrierDone})
		_, _, get := e.Get(0, 1, []byte("k"), nil, 0)
		_, snap := e.Snapshot(0)
		_, head := e.Head(0, 1, []byte("k"))
		for op, err := range map[string]error{
			"write": done.wait(), "barrier": barrierDone.wait(), "get": get, "head": head, "snapshot": snap,
			"drop": e.DropBucket(1), "purge": storetest.Purge(e, 0, 1, []byte("k"), 0), "close": e.Close(),
		} {
			if !errors.Is(err, store.ErrFailed) {
				t.Errorf("%s on a failed store: %v", op, err)
			}
		}
		if len(failures) != 0 {
			t.Error("OnFailure was called twice")
		}
	} else if err := e.Close(); err != nil && !p.fired.Load() {
		t.Errorf("close: %v", err)
	}
	p.armed.Store(false)
	r := mustOpen(t, testConfig(mem.CrashClone(vfs.CrashCloneCfg{})))
	checkSurvivors(t, r, acked, written)
	mustClose(t, r)
}

// The disk is full from the n-th write on, with no ballast. The store waits and resumes when space
// is free. Acknowledged writes survive a Close or a power failure during the wait.
func TestFullAtEveryWrite(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	for at := int64(1); ; at += faultStride(1) {
		// Skip fsyncs: a failed fsync loses data and stops the store. See TestFaults.
		p := &faultInjector{matches: func(op errorfs.Op) bool { return isWriteOp(op) && !isSyncOp(op) }, at: at, persistent: true, err: syscall.ENOSPC}
		mem := vfs.NewCrashableMem()
		e := mustOpen(t, testConfig(errorfs.Wrap(mem, p)))
		p.armed.Store(true)
		l := newLedger()
		done := make(chan struct{})
		var mu sync.Mutex // No operation may start after Close
		stop := false
		go func() {
			defer close(done)
			rng := rand.New(rand.NewPCG(uint64(at), 8))
			for i := range 4 {
				d := newWaiter()
				mu.Lock()
				if stop {
					mu.Unlock()
					return
				}
				for range 10 {
					writeRandomKey(e, l, rng)
				}
				e.Barrier(&store.Write{Callback: d})
				mu.Unlock()
				if d.wait() != nil {
					return
				}
				if i == 1 && e.delayClose() == nil {
					_, _ = e.db.AsyncFlush()
					e.background.Done()
				}
			}
		}()
		for ended := false; !ended && !p.fired.Load(); {
			select {
			case <-done:
				ended = true
			case <-time.After(time.Millisecond):
			}
		}
		acked := l.copyAcked()
		crashed := mem.CrashClone(vfs.CrashCloneCfg{})
		freeSpace := at%2 == 0
		if freeSpace {
			p.armed.Store(false)
			<-done
			if err := e.db.Flush(); err != nil { // Waits out the flush that ran out of space
				t.Error(err)
			}
			mustClose(t, e)
		} else {
			mu.Lock()
			stop = true
			mu.Unlock()
			err := e.Close()
			<-done
			if err != nil && !errors.Is(err, store.ErrFailed) {
				t.Errorf("close: %v", err)
			}
			p.armed.Store(false)
		}
		if freeSpace && l.failed != nil {
			t.Errorf("a write failed with %v", l.failed)
		}
		for _, fs := range []vfs.FS{crashed, mem} {
			if fs == vfs.FS(mem) {
				acked = l.copyAcked()
			}
			r := mustOpen(t, testConfig(fs))
			checkSurvivors(t, r, acked, l.written)
			mustClose(t, r)
		}
		if t.Failed() {
			t.Fatalf("failed at operation %d", at)
		}
		if !p.fired.Load() {
			return
		}
	}
}

// TestFaultsInOpen fails each write of Open in turn, for a new and a crashed store. Open succeeds
// or returns the cause, and a later Open succeeds.
func TestFaultsInOpen(t *testing.T) {
	testenv.SkipIfShort(t)
	mem := vfs.NewCrashableMem()
	e := mustOpen(t, testConfig(mem))
	l := newLedger()
	writeRandomKeys(t, e, l, rand.New(rand.NewPCG(1, 1)), 200)
	mustBarrier(t, e)
	crashed := mem.CrashClone(vfs.CrashCloneCfg{})
	mustClose(t, e)
	for _, c := range []struct {
		name string
		from *vfs.MemFS
		l    *ledger
	}{{"a new one", vfs.NewCrashableMem(), newLedger()}, {"after a crash", crashed, l}} {
		for _, fault := range []error{syscall.EIO, syscall.ENOSPC} {
			t.Run(fmt.Sprint(c.name, ", ", fault), func(t *testing.T) { testFaultsInOpen(t, c.from, c.l, fault) })
		}
	}
}

func testFaultsInOpen(t *testing.T, crashed *vfs.MemFS, l *ledger, fault error) {
	for at := int64(1); ; at += faultStride(3) {
		p := &faultInjector{matches: isWriteOp, at: at, persistent: at%2 == 0, err: fault}
		p.armed.Store(true)
		mem := crashed.CrashClone(vfs.CrashCloneCfg{})
		e, err := Open(testConfig(errorfs.Wrap(mem, p)))
		if err == nil {
			_ = e.Close() // The fault may fire only now
		} else if !errors.Is(err, fault) {
			t.Errorf("the error does not wrap the fault: %v", err)
		}
		fired := p.fired.Load()
		p.armed.Store(false)
		for _, mem := range []*vfs.MemFS{mem.CrashClone(vfs.CrashCloneCfg{}), mem} {
			e := mustOpen(t, testConfig(mem))
			checkSurvivors(t, e, l.acked, l.written)
			mustClose(t, e)
		}
		if t.Failed() {
			t.Fatalf("failed at operation %d", at)
		}
		if !fired {
			return
		}
	}
}

// When the disk fails under many concurrent writers, each of them gets ErrFailed.
func TestFaultUnderLoad(t *testing.T) {
	p := &faultInjector{matches: isSyncOp, at: 20, persistent: true, err: syscall.EIO}
	e := mustOpen(t, testConfig(errorfs.Wrap(vfs.NewCrashableMem(), p)))
	p.armed.Store(true)
	const writers = 16
	ended := make(chan error, writers)
	for i := range writers {
		go func() {
			d := newWaiter()
			for n := uint64(1); ; n++ {
				key := fmt.Sprintf("%d-%d", i, n)
				h := testHash(key)
				e.Write(&store.Write{
					Bucket: kv.Bucket(h % storetest.Buckets), Hash: h, Key: []byte(key),
					Record: crashRecord(key, kv.MakeBallot(1, 1)), Callback: d,
				})
				if err := d.wait(); err != nil {
					ended <- err
					return
				}
			}
		}()
	}
	for range writers {
		if err := <-ended; !errors.Is(err, store.ErrFailed) {
			t.Error(err)
		}
	}
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Errorf("close: %v", err)
	}
}

// shortFS writes only half of one buffer and returns EIO.
type shortFS struct {
	vfs.FS
	armed atomic.Bool
}

func (s *shortFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, c)
	return &shortFile{f, s}, err
}

type shortFile struct {
	vfs.File
	fs *shortFS
}

func (f *shortFile) Write(p []byte) (int, error) {
	if f.fs.armed.CompareAndSwap(true, false) {
		n, _ := f.File.Write(p[:len(p)/2])
		return n, syscall.EIO
	}
	return f.File.Write(p)
}

func TestShortWrite(t *testing.T) {
	mem := vfs.NewCrashableMem()
	short := &shortFS{FS: mem}
	e := mustOpen(t, testConfig(short))
	l := newLedger()
	writeRandomKeys(t, e, l, rand.New(rand.NewPCG(1, 1)), 50)
	mustBarrier(t, e)
	acked := l.copyAcked()
	short.armed.Store(true)
	d := newWaiter()
	e.Write(&store.Write{Key: []byte("torn"), Hash: testHash("torn"), Record: crashRecord("torn", 1<<16), Callback: d})
	if err := d.wait(); !errors.Is(err, store.ErrFailed) {
		t.Fatalf("a torn write ended with %v", err)
	}
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Errorf("close: %v", err)
	}
	for _, percent := range []int{0, 100} {
		r := mustOpen(t, testConfig(mem.CrashClone(vfs.CrashCloneCfg{
			UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(1, 1)),
		})))
		checkSurvivors(t, r, acked, l.written)
		mustClose(t, r)
	}
}

func TestWALWorksWithoutPreallocation(t *testing.T) {
	injector := &faultInjector{matches: func(op errorfs.Op) bool { return op.Kind == errorfs.OpFilePreallocate }, at: 1, persistent: true, err: syscall.ENOSPC}
	injector.armed.Store(true)
	cfg := testConfig(errorfs.Wrap(vfs.Default, injector)) // The in-memory file system does not preallocate
	cfg.Dir = filepath.Join(t.TempDir(), "store")
	e := mustOpen(t, cfg)
	l := newLedger()
	writeRandomKeys(t, e, l, rand.New(rand.NewPCG(1, 1)), 50)
	mustBarrier(t, e)
	acked := l.copyAcked()
	if !injector.fired.Load() {
		t.Error("the WAL never preallocated")
	}
	mustClose(t, e)
	cfg.FS = vfs.Default
	e = mustOpen(t, cfg)
	checkSurvivors(t, e, acked, l.written)
	mustClose(t, e)
}

// Low disk space rejects only writes that need more space, until space is free again.
func TestFullDiskRejectsOnlyGrowth(t *testing.T) {
	mem := vfs.NewMem()
	const reserve = 8 << 20
	setFree := func(n uint64) { // n includes the ballast
		mem.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: n - reserve/2, TotalBytes: 10 * reserve})
	}
	setFree(5 * reserve)
	cfg := testConfig(mem)
	cfg.ReserveBytes = reserve
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	d := newWaiter()
	write := func(key string, expect kv.Ballot, r store.Record) error {
		e.Write(&store.Write{Key: []byte(key), Hash: testHash(key), ExpectedBallot: expect, ExpectedPromise: expect, Record: r, Callback: d})
		return d.wait()
	}
	value := func(ballot kv.Ballot, n int) store.Record {
		return benchRecord(ballot, make([]byte, n))
	}
	if err := write("k", 0, value(1, 100)); err != nil {
		t.Fatal(err)
	}
	if e.Stats().Full {
		t.Error("Full = true with enough free space")
	}

	setFree(reserve - 1)
	awaitFreshSample(t, e)
	if err := write("new", 0, value(1, 1)); !errors.Is(err, store.ErrFull) {
		t.Errorf("a new record: %v", err)
	}
	if err := write("k", 1, value(2, 101)); !errors.Is(err, store.ErrFull) {
		t.Errorf("a longer value: %v", err)
	}
	if err := write("k", 1, value(2, 100)); err != nil {
		t.Errorf("a value of the same length: %v", err)
	}
	if err := write("gone", 0, store.Record{Ballot: 1, Promise: 1, Tombstone: true}); err != nil {
		t.Errorf("a tombstone: %v", err)
	}
	if err := storetest.Purge(e, 0, testHash("gone"), []byte("gone"), 1); err != nil {
		t.Errorf("a purge: %v", err)
	}
	if f, _, err := e.Get(0, testHash("k"), []byte("k"), nil, 0); err != nil || f.Record.Ballot != 2 {
		t.Errorf("a read: %v %v", f.Record.Ballot, err)
	}
	if skipped := e.WriteNew(1, []store.Entry{{Key: []byte("i"), Record: value(1, 1)}}, nil, &store.Write{Callback: d}); len(skipped) != 1 || d.wait() != nil {
		t.Error("WriteNew wrote records to a full store")
	}
	if !e.Stats().Full {
		t.Error("Full = false, want true")
	}

	setFree(reserve / 2) // Now even a value of the same length is rejected
	awaitFreshSample(t, e)
	if err := write("k", 2, value(3, 100)); !errors.Is(err, store.ErrFull) {
		t.Errorf("a value of the same length at half the reserve: %v", err)
	}

	setFree(reserve + reserve/8) // Not enough for writes to resume
	awaitFreshSample(t, e)
	if err := write("new", 0, value(1, 1)); !errors.Is(err, store.ErrFull) {
		t.Errorf("growth within the hysteresis: %v", err)
	}
	setFree(2 * reserve)
	// The background sampler must notice the free space.
	for write("new", 0, value(1, 1)) != nil {
	}
	checkCounts(t, e)
}

func TestOnFailureMayCloseStore(t *testing.T) {
	p := &faultInjector{matches: isSyncOp, at: 1, err: syscall.EIO}
	closed := make(chan error, 1)
	var e *Engine
	cfg := testConfig(errorfs.Wrap(vfs.NewMem(), p))
	cfg.OnFailure = func(error) { closed <- e.Close() }
	e = mustOpen(t, cfg)
	p.armed.Store(true)
	d := newWaiter()
	e.Write(&store.Write{Key: []byte("k"), Record: benchRecord(1<<16, nil), Callback: d})
	if err := d.wait(); !errors.Is(err, store.ErrFailed) {
		t.Error(err)
	}
	if err := <-closed; !errors.Is(err, store.ErrFailed) {
		t.Error(err)
	}
}

// A batch in which one change has failed must not be applied in part.
func TestIncompleteBatchIsNotCommitted(t *testing.T) {
	s := openSmallStore(t)
	key, errChange := layout.MetaKey("test"), errors.New("the change has failed")
	b := s.db.newBatch()
	b.keepError(errChange)
	b.set(key, []byte("value"))
	if err := s.commits.runExclusive(func() error { return s.commits.commitBatch(b) }); !errors.Is(err, errChange) {
		t.Errorf("the commit returned %v", err)
	}
	if _, found, err := readKey(s.db, key, 0); found || err != nil {
		t.Errorf("found=%v: %v", found, err)
	}
}
