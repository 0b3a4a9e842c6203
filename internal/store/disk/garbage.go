package disk

import (
	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
)

// A replaced or deleted value becomes free space in up to two steps. It is shadowed until a
// compaction merges it with the newer record. A separated value is then unreferenced until its blob
// file is rewritten. Each step starts when its garbage exceeds a share of the data that the step
// has to copy, so the work is proportional to the garbage.
const (
	busyGarbageDivisor = 5  // A store under load tolerates a fifth
	idleGarbageDivisor = 16 // An idle store tolerates a sixteenth
	minGarbageDivisor  = 64 // A store that is almost full tolerates a sixty-fourth

	// A store under load also tolerates as much as it has written recently, within these numbers of
	// memtables. A small store would otherwise copy values that are about to be replaced.
	minBusyMemTables = 2
	maxBusyMemTables = 16

	// A store is idle if it wrote less than idleBytes during idleSamples space samples.
	idleBytes   = 1 << 20
	idleSamples = 40
)

// writeActivity tracks how much a store writes. It takes one sample with each space sample. That happens at least
// every 250 ms, so idleSamples is at most about ten seconds.
type writeActivity struct {
	isIdle       bool
	recentBytes  int64 // A moving sum over about idleSamples samples
	samples      int   // Samples in the current period, after which isIdle is decided
	startWritten int64 // The total at the start of that period
	lastWritten  int64 // The total at the last sample
}

// addSample takes the total number of bytes that the store has written.
func (a *writeActivity) addSample(written int64) {
	a.recentBytes += written - a.lastWritten - a.recentBytes/idleSamples
	a.lastWritten = written
	a.samples++
	if isBusy := written-a.startWritten >= idleBytes; isBusy || a.samples == idleSamples {
		a.isIdle = !isBusy
		a.samples, a.startWritten = 0, written
	}
}

// garbageLimit returns how many of total bytes may be garbage. The limit shrinks with the free
// space, so that garbage is reclaimed before it causes writes to be rejected.
func (r *reclaimer) garbageLimit(total int64) int64 {
	memTable := int64(r.db.sizes.memTable)
	recentlyWritten := min(r.activity.recentBytes, maxBusyMemTables*memTable)
	limit := max(total/busyGarbageDivisor, minBusyMemTables*memTable, recentlyWritten)
	if r.activity.isIdle {
		limit = max(total/idleGarbageDivisor, memTable/4)
	}
	if free := r.space.free.Load(); free > 0 { // Otherwise the file system does not report it
		limit = min(limit, max((free-int64(r.space.reserve))/4, total/minGarbageDivisor, memTable/4))
	}
	return limit
}

// areDeletionsBehind reports whether the blob files that await deletion use too much space. One pass
// can make all the tolerated garbage obsolete.
// While deletions are behind, the store does not throttle its background work.
func (r *reclaimer) areDeletionsBehind(m *pebble.Metrics) bool {
	limit := 2 * maxBusyMemTables * int64(r.db.sizes.memTable)
	if free := r.space.free.Load(); free > 0 {
		limit = min(limit, max(free-int64(r.space.reserve), 0)/4)
	}
	return int64(m.BlobFiles.Local.ObsoleteSize) > limit
}

// tableSummary describes the contents of all SSTables. Sizes are before compression and include
// separated values. An SSTable whose statistics Pebble has not loaded yet counts as empty.
type tableSummary struct {
	valueBytes   int64
	upperEntries int64 // Entries above the last level
	bottomBytes  int64 // Keys and values in the last level
	bottomCount  int64 // Entries in the last level
	rangeDeleted int64 // Pebble's estimate of the bytes under range deletions
}

func summarizeTables(levels [][]pebble.SSTableInfo) (s tableSummary) {
	for level, tables := range levels {
		for i := range tables {
			stats := &tables[i].TableStats
			s.valueBytes += int64(stats.RawValueSize)
			s.rangeDeleted += int64(stats.RangeDeletionsBytesEstimate)
			if level < bottomLevel {
				s.upperEntries += int64(stats.NumEntries)
			} else {
				s.bottomBytes += int64(stats.RawKeySize + stats.RawValueSize)
				s.bottomCount += int64(stats.NumEntries)
			}
		}
	}
	return s
}

// minShadowed returns a lower bound of the shadowed bytes: the values in the SSTables minus the
// most that the live records can use.
func (s tableSummary) minShadowed(live *store.Stats) int64 {
	return max(0, s.valueBytes-live.Bytes-(live.Items+live.Tombstones+live.Promises)*store.MaxRecordOverhead)
}

// guessShadowed returns a high estimate of the shadowed bytes. It assumes that each entry above the
// last level shadows an average one. After a rewrite pass there are no such entries.
func (s tableSummary) guessShadowed(live *store.Stats) int64 {
	return max(s.minShadowed(live), s.upperEntries*(s.bottomBytes/max(s.bottomCount, 1))+s.rangeDeleted)
}
