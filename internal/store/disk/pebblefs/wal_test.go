package pebblefs

import (
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

type preallocateFile struct {
	vfs.File
	hook func()
}

func (f preallocateFile) Preallocate(offset, n int64) error {
	f.hook()
	return f.File.Preallocate(offset, n)
}

// Pebble's health-checking file system panics when two operations on one file overlap.
func TestPeriodicSyncExcludesPreallocation(t *testing.T) {
	g := &Guard{FS: vfs.NewMem(), Dir: ".", HasFailed: new(atomic.Bool), SkipsSyncs: true}
	f, err := g.Create("000001.log", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	wal, calls := f.(*walFile), 0
	wal.File = preallocateFile{wal.File, func() {
		if calls++; wal.mu.TryLock() {
			wal.mu.Unlock()
			t.Error("the periodic sync can run while the WAL preallocates")
		}
	}}
	if _, err := wal.Write([]byte("record")); err != nil || calls == 0 {
		t.Errorf("the WAL preallocated %d times: %v", calls, err)
	}
}

const (
	firstWAL  = "store/000001.log"
	secondWAL = "store/000002.log"
	thirdWAL  = "store/000003.log"
)

// A WAL is fsynced at each of Pebble's syncs. With SkipsSyncs, it is fsynced by SyncAll and Close instead, if it has
// new data. The padding never changes what was written, and stays within the preallocated space.
func TestWALFollowsSyncPolicy(t *testing.T) {
	for seed := range uint64(8) {
		rng, disk := rand.New(rand.NewPCG(seed, 0)), newTestDisk(t)
		g := disk.newGuard()
		g.SkipsSyncs, g.WALs.PreallocSize = seed%2 == 0, 20_000
		f := create(t, g, firstWAL, unspecified)
		var written, syncs int
		var isDirty bool
		const steps, closing = 30, -1
		for step := range steps {
			op, needsSync := rng.IntN(5), false
			if step == steps-1 {
				op = closing
			}
			switch op {
			case 0, 1:
				n := 1 + rng.IntN(5000)
				must(t, write(t, f, n))
				written, isDirty = written+n, true
			case 2:
				must(t, []func() error{f.Sync, f.SyncData}[step%2]())
				needsSync = !g.SkipsSyncs
			case 3:
				must(t, f.Preallocate(0, 1<<30))
			case 4:
				g.WALs.SyncAll()
				needsSync, isDirty = g.SkipsSyncs && isDirty, false
			case closing:
				must(t, write(t, f, 1))
				must(t, f.Close())
				g.WALs.SyncAll()
				written, needsSync = written+1, g.SkipsSyncs
			}
			calls := disk.takeCalls("sync")
			if len(calls) > 1 || (len(calls) == 1) != needsSync {
				t.Fatalf("seed %d, step %d: operation %d made the calls %q", seed, step, op, calls)
			}
			syncs += len(calls)
			size, usage := disk.sizeOf(firstWAL), g.WALs.DiskUsage()
			if usage < size || usage >= int64(written)+20_000 {
				t.Fatalf("seed %d, step %d: %d bytes in a file of %d count as %d", seed, step, written, size, usage)
			}
		}
		if data := strings.TrimRight(disk.readFile(firstWAL), "\x00"); data != strings.Repeat("x", written) {
			t.Errorf("seed %d: the file has %d bytes or holes, want %d bytes", seed, len(data), written)
		}
		if g.Syncs.Load() != int64(syncs) || disk.open.Load() != 0 || len(g.WALs.open) != 0 {
			t.Errorf("seed %d: counted %d of %d fsyncs, or the file is still open", seed, g.Syncs.Load(), syncs)
		}
	}
}

// A checkpoint's copy of a WAL is fsynced under every policy, and is not counted.
func TestSyncPolicyAppliesOnlyToStoresWALs(t *testing.T) {
	for _, name := range []string{"other/000001.log", "store/MANIFEST-000001"} {
		disk := newTestDisk(t)
		g := disk.newGuard()
		g.SkipsSyncs = true
		f := create(t, g, name, unspecified)
		must(t, errors.Join(write(t, f, 1), f.Sync()))
		if calls := disk.takeCalls("sync"); len(calls) != 1 || g.WALs.DiskUsage() != 0 {
			t.Errorf("%s: the calls are %q, and the WALs use %d bytes", name, calls, g.WALs.DiskUsage())
		}
	}
}

// Only a small commit group that has extended the file is padded. A lack of space ends the padding, and any other
// error fails the store.
func TestPaddingOfWAL(t *testing.T) {
	for name, c := range map[string]struct {
		recycled, group     int
		failing             string
		err                 error
		isPadded, hasFailed bool
	}{
		"small group":      {group: MaxPaddedGroup, isPadded: true},
		"large group":      {group: MaxPaddedGroup + 1},
		"recycled":         {recycled: 10, group: 10},
		"recycled, grown":  {recycled: 10, group: 11, isPadded: true},
		"unknown length":   {recycled: 10, group: 10, failing: "stat", err: errInjected, isPadded: true},
		"no preallocation": {group: 10, failing: "preallocate", err: syscall.ENOSPC},
		"no space":         {group: 10, failing: "overwrite", err: syscall.ENOSPC},
		"write error":      {group: 10, failing: "overwrite", err: errInjected, hasFailed: true},
	} {
		disk := newTestDisk(t)
		g := disk.newGuard()
		g.WALs.PreallocSize = 1 << 20
		disk.writeFile(firstWAL, make([]byte, c.recycled))
		disk.failCalls(c.failing, c.err)
		f, err := g.ReuseForWrite(firstWAL, secondWAL, unspecified)
		must(t, err)
		must(t, errors.Join(write(t, f, c.group), f.SyncData()))
		isPadded, isSynced := disk.sizeOf(secondWAL) > int64(c.group), len(disk.takeCalls("sync")) > 0
		if isPadded != c.isPadded || g.HasFailed.Load() != c.hasFailed || isSynced == c.hasFailed {
			t.Errorf("%s: padded: %t; synced: %t; failed: %t", name, isPadded, isSynced, g.HasFailed.Load())
		}
	}
}

// A recycled WAL keeps its space, and a removed one frees it.
func TestWALDiskUsage(t *testing.T) {
	g := newTestDisk(t).newGuard()
	g.WALs.PreallocSize = 100
	expect := func(want int64, errs ...error) {
		t.Helper()
		must(t, errors.Join(errs...))
		if g.WALs.DiskUsage() != want {
			t.Errorf("the WALs use %d bytes, want %d", g.WALs.DiskUsage(), want)
		}
	}
	f := create(t, g, firstWAL, unspecified)
	expect(100, write(t, f, 1), write(t, f, 99))
	expect(200, write(t, f, 1), f.Close())
	f, err := g.ReuseForWrite(firstWAL, secondWAL, unspecified)
	expect(200, err, write(t, f, 200))
	expect(0, g.Remove(secondWAL), write(t, f, 1))
}

// newSpareWALs returns a Guard with two obsolete WALs and a current one. Each has 10 bytes.
func newSpareWALs(disk *testDisk) *Guard {
	g := disk.newGuard()
	for _, name := range []string{firstWAL, secondWAL, thirdWAL} {
		f := create(disk.t, g, name, unspecified)
		must(disk.t, errors.Join(write(disk.t, f, 10), f.Close()))
	}
	g.WALs.Newest.Store(3)
	return g
}

// openDB returns a database whose flushes wait until the test ends.
func openDB(t *testing.T) *pebble.DB {
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if strings.HasSuffix(op.Path, ".sst") {
			<-t.Context().Done()
		}
		return nil
	}))
	db, err := pebble.Open("", &pebble.Options{FS: fs, Logger: quietLogger{}})
	must(t, err)
	t.Cleanup(func() { must(t, db.Close()) })
	return db
}

type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

// EmptySpareWALs empties only the obsolete WALs, and never leaves one missing.
func TestEmptySpareWALsSurvivesEachFailedCall(t *testing.T) {
	db := openDB(t)
	failEachCall(t, func(disk *testDisk) func(*string) {
		g := newSpareWALs(disk)
		return func(failed *string) {
			err := g.EmptySpareWALs(db)
			isEmptied := disk.sizeOf("") == 10
			if (err == nil) != (*failed == "") || isEmptied != (err == nil) || g.HasSpareWALs() == isEmptied {
				t.Errorf("%q has failed: got %v; has spare WALs: %t", *failed, err, g.HasSpareWALs())
			}
			files := []string{disk.readFile(firstWAL), disk.readFile(secondWAL), disk.readFile(thirdWAL)}
			if slices.Contains(files, "missing") || len(files[2]) != 10 || g.WALs.DiskUsage() != disk.sizeOf("") {
				t.Errorf("%q has failed: the WALs %q count as %d bytes", *failed, files, g.WALs.DiskUsage())
			}
		}
	})
}

// The earlier WALs are not known to be obsolete unless a healthy store needs exactly one.
func TestEmptySpareWALsKeepsWhatMayBeNeeded(t *testing.T) {
	for _, hasFailed := range []bool{false, true} {
		disk := newTestDisk(t)
		g := newSpareWALs(disk)
		g.HasFailed.Store(hasFailed)
		db := openDB(t)
		if !hasFailed { // Until its flush ends, the database needs two WALs.
			must(t, errors.Join(db.Set([]byte("key"), nil, pebble.NoSync), onlyError(db.AsyncFlush())))
		}
		must(t, g.EmptySpareWALs(db))
		if disk.sizeOf("") != 30 {
			t.Errorf("failed: %t: %d bytes remain", hasFailed, disk.sizeOf(""))
		}
	}
}

// While a spare WAL is emptied, it can be neither recycled nor removed. The empty file would return under its name.
func TestSpareWALsChangeOneAtATime(t *testing.T) {
	disk := newTestDisk(t)
	g := newSpareWALs(disk)
	var removal sync.WaitGroup
	disk.inject = func(call string) error {
		if call == "rename "+secondWAL {
			removal.Go(func() { _ = g.Remove(secondWAL) }) // The test checks its effect.
			for range 100 {
				runtime.Gosched()
			}
		}
		if (opOf(call) == "rename" || opOf(call) == "reuse") && g.WALs.spareMu.TryLock() {
			g.WALs.spareMu.Unlock()
			t.Errorf("%s can overlap another change of a spare WAL", call)
		}
		return nil
	}
	must(t, g.EmptySpareWALs(openDB(t)))
	removal.Wait()
	if disk.readFile(secondWAL) != "missing" {
		t.Error("a removed WAL has returned")
	}
	must(t, onlyError(g.ReuseForWrite(firstWAL, "store/000004.log", unspecified)))
}

func TestWALsAreSafeForConcurrentUse(t *testing.T) {
	disk := newTestDisk(t)
	g := newSpareWALs(disk)
	g.SkipsSyncs = true
	var running atomic.Int64
	disk.inject = func(call string) error {
		if strings.HasSuffix(call, "4.log") {
			defer running.Add(-1)
			if running.Add(1) > 1 {
				t.Errorf("%s overlaps another call", call)
			}
			runtime.Gosched()
		}
		return nil
	}
	var wg sync.WaitGroup
	for _, poll := range []func(){
		g.WALs.SyncAll, func() { g.WALs.DiskUsage() }, func() { g.HasSpareWALs() },
		func() { g.WALs.onRemove(firstWAL) },
	} {
		wg.Go(func() {
			for range 100 {
				poll()
				runtime.Gosched()
			}
		})
	}
	for range 5 {
		f := create(t, g, "store/000004.log", unspecified)
		must(t, errors.Join(write(t, f, 1), onlyError(f.SyncTo(1)), write(t, f, 1), f.Close()))
	}
	wg.Wait()
}
