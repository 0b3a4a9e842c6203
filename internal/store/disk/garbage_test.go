package disk

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

func forEachLayout(t *testing.T, test func(*testing.T, *blobStore)) {
	for _, separate := range []bool{false, true} {
		t.Run(fmt.Sprint("separate=", separate), func(t *testing.T) {
			if !separate {
				testenv.SkipIfShort(t)
			}
			s := openBlobStore(t)
			if !separate {
				s.restart(func() { s.cfg = withInlineValues(s.cfg) })
			}
			s.setKeys(numberedKeys(0, 4000, 1))
			s.compactAll()
			test(t, s)
		})
	}
}

// awaitSamples waits until the space monitor has had time to find the store idle and to act on it.
func (s *blobStore) awaitSamples() {
	for range idleSamples {
		awaitFreshSample(s.t, s.e)
	}
}

// awaitFreshSample waits until the space monitor has completed a sample that started after this
// call. That takes three samples: the first may have started earlier, and the third may still run.
// Tests must not call sampleDisk, because the monitor could overwrite its result with an older one.
func awaitFreshSample(t *testing.T, e *Engine) {
	t.Helper()
	for range 3 {
		e.space.usage.Store(-1)
		eventually(t, func() error {
			if e.space.requestSample(); e.space.usage.Load() < 0 {
				return errors.New("no sample was taken")
			}
			return nil
		})
	}
}

// An idle store with plenty of free space returns the space of deleted values and dropped buckets.
func TestIdleStoreReclaimsSpace(t *testing.T) {
	testenv.SkipIfShort(t)
	// A pass may start before the last deletes, and the store then tolerates their garbage. Each
	// limit allows for that, and is still below the size of the live data before the deletes.
	const (
		tolerated = 450 << 10 // Shadowed and unreferenced values; see garbageLimit and minShadowed
		overhead  = 500 << 10 // Keys, tombstones and the partly filled last block of each file
	)
	forEachLayout(t, func(t *testing.T, s *blobStore) {
		s.deleteKeys(numberedKeys(0, 4000, 2))
		s.awaitDataSize(s.e.Stats().Bytes + tolerated + overhead)
		s.expectIntact()
		s.deleteKeys(numberedKeys(1, 4000, 4))
		s.restart(func() {})
		s.awaitDataSize(s.e.Stats().Bytes + tolerated + overhead)
		s.expectIntact()
		for b := range kv.Bucket(storetest.Buckets) {
			mustDrop(t, s.e, b)
		}
		s.awaitDataSize(tolerated)
	})
}

func TestGarbageLimitFollowsRecentWrites(t *testing.T) {
	const mb = 1 << 20
	var r reclaimer
	r.db = &database{sizes: defaultSizes}
	r.space = new(spaceMonitor)
	written := int64(0)
	for _, c := range []struct{ bytesPerSample, free, wantMB int64 }{
		{5 * mb, 0, 200},
		{16 * mb, 0, 512},
		{16 * mb, 400 * mb, 100},
		{mb, 0, 64},
		{0, 0, 8},
	} {
		r.space.free.Store(c.free)
		for range 10 * idleSamples {
			written += c.bytesPerSample
			r.activity.addSample(written)
		}
		if got := (r.garbageLimit(100*mb) + mb/2) / mb; got != c.wantMB {
			t.Errorf("%+v: the limit is %d MB", c, got)
		}
	}
}

func TestBacklogOfDeletionsIsLimited(t *testing.T) {
	var r reclaimer
	r.db = &database{sizes: defaultSizes}
	r.space = &spaceMonitor{reserve: 100}
	for free, limit := range map[int64]uint64{0: 1 << 30, 1 << 40: 1 << 30, 500: 100, 50: 0} {
		r.space.free.Store(free)
		for _, obsolete := range []uint64{limit, limit + 1} {
			var m pebble.Metrics
			m.BlobFiles.Local.ObsoleteSize = obsolete
			if got := r.areDeletionsBehind(&m); got != (obsolete > limit) {
				t.Errorf("%d bytes are free and %d obsolete: got %t", free, obsolete, got)
			}
		}
	}
}

// A little garbage does not justify a pass, and neither does a restart on a full disk.
func TestReclaimIsProportionalToGarbage(t *testing.T) {
	testenv.SkipIfShort(t)
	forEachLayout(t, func(t *testing.T, s *blobStore) {
		expectNoCompaction := func(when string, before int64) {
			s.awaitSamples()
			if n := s.e.db.Metrics().Compact.Count - before; n > 0 {
				t.Errorf("%d compactions %s", n, when)
			}
		}
		before := s.e.db.Metrics().Compact.Count
		s.deleteKeys(numberedKeys(0, 4000, 50))
		expectNoCompaction("after deleting 2% of the keys", before)
		s.restart(func() { s.disk.setFreeBytes(7<<20 + 512<<10) })
		s.disk.setFreeBytes(7<<20 + 512<<10)
		expectNoCompaction("after a restart", 0)
		if !s.e.Stats().Full {
			t.Error("the store is not full")
		}
	})
}

// A full store rewrites its blob files, and then accepts writes again.
func TestFullStoreReclaimsSeparatedValues(t *testing.T) {
	testenv.SkipIfShort(t)
	s := openFullBlobStore(t)
	s.deleteKeys(numberedKeys(0, 14_000, 2))
	s.awaitFull(false)
	s.expectIntact()
}

// openFullBlobStore returns a store with 14,000 keys that rejects new values.
func openFullBlobStore(t *testing.T) *blobStore {
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 14_000, 1))
	s.compactAll()
	s.awaitSamples()
	s.e.db.TestOnlyWaitForCleaning() // A late deletion would free space again
	s.disk.setFreeBytes(7 << 20)
	s.awaitFull(true)
	return s
}

func (s *blobStore) awaitFull(want bool) {
	s.t.Helper()
	eventually(s.t, func() error {
		if s.e.space.requestSample(); s.e.Stats().Full != want {
			return fmt.Errorf("got %+v, want Full=%t", s.e.Stats(), want)
		}
		return nil
	})
}

// An idle store empties the WAL files that Pebble keeps for recycling, and can still reuse them.
func TestIdleStoreEmptiesSpareWALs(t *testing.T) {
	testenv.SkipIfShort(t)
	cfg := testConfig(vfs.NewMem())
	cfg.MemTableBytes = 512 << 10
	s := &blobStore{cfg: cfg, testClient: newTestClient(t, mustOpen(t, cfg))}
	for round := range 2 {
		s.setKeys(numberedKeys(round*3000, round*3000+3000, 1))
		s.awaitSamples()
		eventually(t, func() error {
			if s.e.space.requestSample(); s.e.db.guard.WALs.DiskUsage() > 1500<<10 || s.e.db.guard.HasSpareWALs() {
				return fmt.Errorf("WAL files use %d bytes", s.e.db.guard.WALs.DiskUsage())
			}
			return nil
		})
		names, err := cfg.Files().Dir.List()
		if err != nil || strings.Contains(fmt.Sprint(names), ".log.dbtmp") {
			t.Errorf("an empty file has not replaced its WAL: %v, %v", names, err)
		}
	}
	s.restart(func() {})
	s.expectIntact()
	mustClose(t, s.e)
}

// Pebble treats a WAL as obsolete after a flush whose manifest error pebblefs.Guard has hidden. The next
// Open still needs that WAL.
func TestFailedStoreKeepsWALs(t *testing.T) {
	var failing atomic.Bool
	mem := vfs.NewMem()
	cfg := testConfig(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if failing.Load() && isManifestWriteOp(op) {
			return syscall.EIO
		}
		return nil
	})))
	s := &blobStore{testClient: newTestClient(t, mustOpen(t, cfg))}
	s.setKeys(numberedKeys(0, 10, 1))
	failing.Store(true)
	if err := errors.Join(s.e.db.Flush(), s.e.db.guard.EmptySpareWALs(s.e.db.DB)); err != nil {
		t.Fatal(err)
	}
	if err := s.e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Fatalf("Close returned %v", err)
	}
	s.e = mustOpen(t, testConfig(mem))
	defer mustClose(t, s.e)
	s.expectIntact()
}

// Larger disks allow larger files, but a compaction always fits into the default reserve.
func TestCompactionFitsIntoReserve(t *testing.T) {
	for capacity := uint64(32 << 20); capacity < 1<<44; capacity += capacity / 3 {
		s, reserve := sizesForCapacity(capacity), int64(max(min(layout.MinReserve, capacity/4), capacity/100))
		if largest := max(11*s.targetFileSize(bottomLevel), s.baseLevel+maxMemTables*int64(s.memTable)); largest > reserve {
			t.Errorf("a compaction on a disk of %d bytes writes up to %d, but the reserve is %d", capacity, largest, reserve)
		}
	}
}

func TestOnlyFullStoreUnderPressureToleratesNoGarbage(t *testing.T) {
	for _, isFull := range []bool{false, true} {
		var r reclaimer
		r.space, r.db = new(spaceMonitor), new(database)
		r.space.blobBytes.Store(1 << 30)
		r.space.full.Store(isFull)
		r.space.pressure.Store(1)
		r.limitBlobGarbage()
		if ratio := math.Float64frombits(r.db.blobs.garbageRatio.Load()); (ratio == 0) != isFull {
			t.Errorf("full is %t, and the tolerated share of garbage is %v", isFull, ratio)
		}
	}
}
