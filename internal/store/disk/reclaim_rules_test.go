package disk

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// awaitSample lets the space monitor take a sample, and finish the work that it starts. It needs virtual time.
func awaitSample() {
	synctest.Sleep(spaceSampleInterval)
}

// A full store rejects the writes that would fill its memtable, so it flushes after each kind of delete. It also
// counts the garbage, which decides when it starts a pass.
func TestFullStoreFlushesDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openSmallStore(t)
		s.SetIndexer(byValue)
		s.db.isReclaiming.Store(true) // A pass would flush too
		old := itemAt(1, 100)
		writeOver := func(r store.Record) func() error { return func() error { return s.write(newWrite("k", old, r)) } }
		deleteNew := func() error { return s.write(newWrite("new", store.Record{}, tombstoneAt(1))) }
		removeTerms := func() error { _, err := s.RemoveTerms(make([]store.Candidate, 1)); return err }
		for _, c := range []struct {
			name                         string
			run                          func() error
			isFull, flushes, addsGarbage bool
		}{
			{"a delete with enough space", writeOver(tombstoneAt(2)), false, false, true},
			{"a replacement", writeOver(itemAt(2, 100)), true, false, true},
			{"a delete", writeOver(tombstoneAt(2)), true, true, true},
			{"a delete of a new key", deleteNew, true, true, false},
			{"a purge", func() error {
				return storetest.Purge(s, 1, testHash("k"), []byte("k"), old.Ballot)
			}, true, true, true},
			{"a drop", func() error { return s.DropBucket(1) }, true, true, true},
			{"RemoveTerms", removeTerms, true, true, true},
			{"DropIndex", func() error { return s.DropIndex(2) }, true, true, false},
		} {
			s.space.full.Store(false)
			s.put("k", old)
			synctest.Wait()
			s.space.hasDeletes.Store(false)
			s.space.garbage.Store(0)
			s.space.full.Store(c.isFull)
			before := s.db.Metrics().Flush.Count
			check(t, c.run())
			awaitSample()
			flushes, garbage := s.db.Metrics().Flush.Count-before, s.space.garbage.Load()
			if (flushes > 0) != c.flushes || (garbage > 0) != c.addsGarbage || s.reclaim.passWanted.Load() {
				t.Errorf("%s: got %d flushes and %d bytes of garbage, or a pass", c.name, flushes, garbage)
			}
		}
		s.space.pressure.Store(10)
		start := time.Now()
		s.put("k", tombstoneAt(3))
		delay := time.Since(start)
		if awaitSample(); !s.reclaim.passWanted.Load() || delay != throttleStep/10 {
			t.Errorf("under pressure, a delete takes %v, and requests a pass: %t", delay, s.reclaim.passWanted.Load())
		}
	})
}

// A full store starts a pass at once if that could let writes resume, or after any delete under pressure.
func TestFullStoreStartsPassOnlyIfUseful(t *testing.T) {
	const shortfall = 25
	for _, c := range []struct {
		isFull                          bool
		pressure, replaced, blobGarbage int64
		want                            bool
	}{
		{true, 0, shortfall, 0, true},
		{true, 0, shortfall - 1, 0, false},
		{true, 0, 1, shortfall - 1, true},
		{true, 0, 0, shortfall, false}, // Blob file rewrites free that
		{true, 1, 1, 0, true},
		{true, 1, 0, 0, false},
		{false, 0, shortfall, 0, false},
	} {
		r := &reclaimer{space: &spaceMonitor{reserve: 100}, db: new(database)}
		r.space.free.Store(100)
		r.space.full.Store(c.isFull)
		r.space.pressure.Store(c.pressure)
		r.space.garbage.Store(c.replaced)
		r.space.blobGarbage.Store(c.blobGarbage)
		if r.beginPassIfNeeded(); r.inPass != c.want || (c.want && r.space.garbage.Load() != 0) {
			t.Errorf("%+v: a pass has begun: %t, and %d bytes of garbage are left", c, r.inPass, r.space.garbage.Load())
		}
	}
}

// An idle store frees deleted values, also those from before a restart and those that a snapshot has pinned. It then
// stops compacting.
func TestIdleStoreFreesGarbageOnce(t *testing.T) {
	const keys, valueLen = 12, 20 << 10
	for _, when := range []string{"at once", "after a restart", "after a snapshot"} {
		synctest.Test(t, func(t *testing.T) {
			s := openSmallStore(t, func(cfg *Config) { cfg.Sync = SyncOff })
			awaitIdle := func() { time.Sleep(2 * idleSamples * spaceSampleInterval) }
			for i := range uint64(keys) {
				s.put(fmt.Sprint(i), itemAt(i+1, valueLen))
			}
			s.compactAll()
			time.Sleep(summarySamples * spaceSampleInterval)
			var view *pebble.Snapshot
			if when == "after a snapshot" {
				view = s.db.NewSnapshot()
			}
			for i := range keys - 1 {
				s.put(fmt.Sprint(i), tombstoneAt(99))
			}
			switch when {
			case "after a restart":
				s.reopen()
			case "after a snapshot":
				awaitIdle()
				check(t, view.Close())
			}
			awaitIdle()
			before := s.db.Metrics()
			time.Sleep(3 * summarySamples * spaceSampleInterval)
			const limit = valueLen + 70<<10 // The store tolerates a quarter of a memtable
			if n := s.db.Metrics().Compact.Count - before.Compact.Count; before.BlobFiles.ValueSize > limit || n > 0 {
				t.Errorf("%s: got %d bytes of values, then %d compactions", when, before.BlobFiles.ValueSize, n)
			}
			s.expectRecord(fmt.Sprint(keys-1), itemAt(keys, valueLen))
		})
	}
}

// A step of a pass ends at the SSTable that reaches one of its limits, and never at its own start.
func TestRewriteStepEndsAtItsLimits(t *testing.T) {
	p := newBarePebble(t)
	p.options.DisableAutomaticCompactions = true
	p.open()
	for _, table := range []struct {
		key      string
		valueLen int
	}{{"d", 1000}, {"c", 1000}, {"b", 100}, {"a", 1000}} {
		p.flushKeys([]string{table.key}, table.valueLen)
	}
	r := &reclaimer{db: &database{DB: p.DB}}
	var tables []pebble.SSTableInfo
	eventually(t, func() error {
		levels, err := p.SSTables()
		tables = slices.Concat(levels...)
		if slices.ContainsFunc(tables, func(t pebble.SSTableInfo) bool { return t.TableStats.RawValueSize == 0 }) {
			return errors.New("the statistics are not loaded")
		}
		return err
	})
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int {
		return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey)
	})
	const unlimited = math.MaxInt64
	for _, c := range []struct {
		tableBytes, valueBytes int64
		want                   string
	}{
		{int64(tables[1].Size), unlimited, "b"},
		{int64(tables[1].Size) + 1, unlimited, "c"},
		{unlimited, 1, "c"}, // The value of "b" is not separated
		{unlimited, 1000, "c"},
		{unlimited, 1001, "d"},
		{unlimited, 2001, ""},
	} {
		if got, err := r.endOfRange([]byte("a"), c.tableBytes, c.valueBytes); string(got) != c.want || err != nil {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}

// Pebble must not copy values without space, or rewrite blob files during a pause or after a failure.
func TestSeparationPolicyFollowsState(t *testing.T) {
	for name, c := range map[string]struct {
		change           func(*database)
		copies, rewrites bool
	}{
		"normal": {func(*database) {}, true, true},
		"full":   {func(d *database) { d.space.full.Store(true) }, false, true},
		"paused": {func(d *database) { d.rewrites.pausedUntil.Store(new(time.Now().Add(time.Hour))) }, true, false},
		"failed": {func(d *database) { d.health.fail(syscall.EIO) }, true, false},
	} {
		d := newEngine(testConfig(nil)).db
		c.change(d)
		got := d.valueSeparationPolicy()
		if (got.MaxBlobReferenceDepth <= maxBlobDepth) != c.copies || (got.TargetGarbageRatio < 1) != c.rewrites {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

// Pinned bytes become garbage when the oldest snapshot closes, and are reported once.
func TestPinnedBytesAreReleasedWithOldestSnapshot(t *testing.T) {
	var counter pinnedCounter
	for i, c := range []struct {
		snapshots int
		oldest    pebble.SeqNum
		pinned    uint64
		want      int64
	}{
		{1, 5, 0, 0}, {2, 5, 100, 0}, {1, 7, 100, 100}, {1, 7, 130, 0},
		{0, 0, 130, 30}, {0, 0, 130, 0}, {0, 0, 150, 20},
	} {
		var m pebble.Metrics
		m.Snapshots.Count, m.Snapshots.EarliestSeqNum, m.Snapshots.PinnedSize = c.snapshots, c.oldest, c.pinned
		if got := counter.takeReleased(&m); got != c.want {
			t.Errorf("sample %d: got %d, want %d", i, got, c.want)
		}
	}
}

func TestStoreIsIdleAfterQuietSamples(t *testing.T) {
	var a writeActivity
	for range idleSamples {
		a.addSample(idleBytes - 1)
	}
	wasIdle := a.isIdle
	if a.addSample(2*idleBytes - 1); !wasIdle || a.isIdle {
		t.Errorf("the store is idle after a quiet period: %t, and after a burst: %t", wasIdle, a.isIdle)
	}
}

func TestEachUpperEntryMayShadowAnAverageOne(t *testing.T) {
	levels := make([][]pebble.SSTableInfo, bottomLevel+1)
	var upper, bottom pebble.SSTableInfo
	upper.TableStats.NumEntries = 2
	bottom.TableStats.NumEntries, bottom.TableStats.RawValueSize = 10, 1000
	levels[bottomLevel-1], levels[bottomLevel] = []pebble.SSTableInfo{upper}, []pebble.SSTableInfo{bottom}
	if got := summarizeTables(levels).guessShadowed(&store.Stats{Bytes: 1000}); got != 200 {
		t.Errorf("got %d shadowed bytes, want 200", got)
	}
}

// The WAL and the flushes must not fill a small disk.
func TestMemTableShrinksWithDisk(t *testing.T) {
	for capacity, want := range map[uint64]uint64{
		1 << 40: 32 << 20, 4 << 30: 32 << 20, 4<<30 - 1: 16 << 20, 64 << 20: 512 << 10, 1 << 20: 256 << 10,
	} {
		got := sizesForCapacity(capacity)
		if got.memTable != want || (got.baseTable == defaultSizes.baseTable) != (want == defaultSizes.memTable) {
			t.Errorf("a disk of %d bytes gets %+v", capacity, got)
		}
	}
}

// Stats reports the depth of level 0 and the resulting delay of commits.
func TestDeepLevel0DelaysCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openSmallStore(t)
		s.put("k", itemAt(1, 1))
		s.compactAll()
		s.put("k", itemAt(2, 1))
		check(t, s.db.Flush())
		awaitSample()
		if stats := s.Stats(); stats.Level0Depth != 1 || stats.CompactionDebt == 0 || stats.WriteDelay != 0 {
			t.Errorf("with one SSTable in level 0: got %+v", stats)
		}
		s.db.backlog.sublevels.Store(pacedSublevels)
		if s.put("k", itemAt(3, 1)); s.Stats().WriteDelay == 0 {
			t.Error("the commit was not delayed")
		}
	})
}
