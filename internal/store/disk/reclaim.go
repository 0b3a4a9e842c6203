package disk

import (
	"bytes"
	"math"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store/disk/pebblefs"
)

// flushDeletes flushes the memtable, so that compactions can drop deleted data. A full store
// rejects most writes, so the memtable would otherwise never fill and the disk would stay full.
// Only one such flush runs at a time, because each creates a WAL file that uses space.
func (e *Engine) flushDeletes() {
	if e.space.pressure.Load() > 0 {
		e.requestRewritePass()
	}
	if e.reclaimFlush != nil {
		select {
		case <-e.reclaimFlush:
		default:
			e.space.hasDeletes.Store(true) // Retry at the next sample
			return
		}
	}
	if e.db.Metrics().MemTable.Count > 2 { // The flush would queue behind others
		e.space.hasDeletes.Store(true)
		return
	}
	var err error
	if e.reclaimFlush, err = e.db.AsyncFlush(); err != nil && !e.hasFailed.Load() {
		e.log.Warn("failed to flush deletes to free space; retrying", "err", err)
		e.space.hasDeletes.Store(true)
	}
}

const (
	// A rewrite step selects SSTables of up to idleRewriteBytes in an idle store. Under load it selects
	// up to baseLevelsPerStep times the size of the base level.
	idleRewriteBytes  = 64 << 20
	baseLevelsPerStep = 4
	// summarySamples is the number of space samples between two summaries of the SSTables.
	summarySamples = 4
)

// reclaimer is the state of reclaimSpace.
type reclaimer struct {
	statsLoaded atomic.Bool // Pebble has loaded the statistics of the SSTables
	isWorking   atomic.Bool // A compaction or evacuation is running
	passWanted  atomic.Bool // See requestRewritePass
	evacuation  evacuation
	markers     markerSet // Only the running job uses it

	// Only the space monitor's goroutine uses these fields.
	activity    idleDetector
	pinned      pinnedCounter
	samples     int
	hasGuessed  bool   // spaceMonitor.garbage includes the garbage from before Open
	didEvacuate bool   // The previous job was an evacuation
	inPass      bool   // A rewrite pass is in progress
	cursor      []byte // Key that the pass has reached
}

// requestRewritePass schedules a compaction of the whole store. A pass in progress finishes first.
func (e *Engine) requestRewritePass() { e.reclaim.passWanted.Store(true) }

// reclaimSpace starts the work that turns garbage into free space. It runs after each space sample.
// Pebble compacts only when its levels grow, which they do not while the store is idle or full, or
// when small tombstones replace large values.
func (e *Engine) reclaimSpace() {
	r := &e.reclaim
	r.activity.addSample(e.space.totalWritten.Load())
	e.limitBlobGarbage()
	if r.activity.isIdle {
		if err := e.guard.EmptySpareWALs(e.db); err != nil && !pebblefs.IsDiskFull(err) {
			e.logWarning("failed to free disk space", "err", err, "hint", diskHint)
		}
	}
	if r.isWorking.Load() {
		return
	}
	// An evacuation scans all keys. It alternates with passes, so that neither starves the other.
	if r.didEvacuate = !r.didEvacuate && !r.inPass && e.rewrites.corruptFile.Load() != 0; r.didEvacuate {
		id := e.rewrites.corruptFile.Swap(0)
		e.startReclaimJob(func() error { return e.runEvacuation(id) })
		return
	}
	if !r.inPass && (r.passWanted.Swap(false) || e.needsRewritePass()) {
		e.space.garbage.Store(0)
		r.inPass = true
	}
	if r.inPass {
		e.rewriteNextRange()
	}
}

// limitBlobGarbage makes Pebble rewrite blob files while they hold too many unreferenced values. A
// full store tolerates none if that lets writes resume, or if the ballast is running out.
func (e *Engine) limitBlobGarbage() {
	space := e.space
	total, garbage := space.blobBytes.Load(), space.blobGarbage.Load()
	limit := e.garbageLimit(total)
	if space.full.Load() && (garbage >= space.shortfall() || space.pressure.Load() > 0) {
		limit = 0
	}
	if space.full.Load() {
		e.rewrites.limitPause(maxFullRewritePause)
	}
	e.blobs.setGarbageRatio(min(1, float64(limit)/float64(max(total, 1))))
	if garbage > limit && !e.rewrites.isPaused() {
		_ = e.db.NewSnapshot().Close() // Makes Pebble pick a compaction; closing cannot fail
	}
}

// needsRewritePass reports whether enough data is shadowed to justify a pass. A full store starts
// one if it could free enough space for writes to resume, or after any delete if the ballast is
// running out.
func (e *Engine) needsRewritePass() bool {
	r, space := &e.reclaim, e.space
	replaced := space.garbage.Load()
	if space.full.Load() && replaced > 0 && (replaced+space.blobGarbage.Load() >= space.shortfall() || space.pressure.Load() > 0) {
		return true
	}
	if r.samples++; r.samples%summarySamples != 0 || !r.statsLoaded.Load() || r.hasGuessed && replaced < e.garbageLimit(0) {
		return false
	}
	levels, err := e.db.SSTables()
	if err != nil {
		e.logWarning("failed to free disk space", "err", err, "hint", diskHint)
		return false
	}
	tables, live := summarizeTables(levels), e.Stats()
	if !r.hasGuessed {
		replaced, r.hasGuessed = space.garbage.Add(tables.guessShadowed(&live)), true
	}
	// Pebble's own compactions free some of the replaced data. A pass cannot free shadowed data that
	// a snapshot needs, and must not repeat until that snapshot closes.
	return min(replaced, tables.minShadowed(&live)) >= e.garbageLimit(tables.valueBytes)
}

// rewriteStepLimits returns how many bytes of SSTables and of separated values one step of a pass may
// select. The output of a compaction must fit beside its input. It includes separated values only if
// the store is not full; see valueSeparationPolicy.
//
// Under load, each step also flushes the memtable and rewrites the base level. The steps are then
// larger than the base level, so that this overhead stays proportional to the store's size.
func rewriteStepLimits(baseLevel, free int64, isIdle, isFull bool) (tableBytes, valueBytes int64) {
	tableBytes, valueBytes = idleRewriteBytes, math.MaxInt64
	if !isIdle {
		tableBytes = max(tableBytes, baseLevelsPerStep*baseLevel)
	}
	switch {
	case free == 0: // The file system does not report it
		return tableBytes, valueBytes
	case isFull:
		return min(tableBytes, free/8), valueBytes
	default:
		return min(tableBytes, free/4), free / 8
	}
}

// rewriteNextRange compacts the next key range of a pass.
func (e *Engine) rewriteNextRange() {
	r, space := &e.reclaim, e.space
	free := max(space.ballast.Target(), space.free.Load())
	tableBytes, valueBytes := rewriteStepLimits(e.sizes.baseLevel, free, r.activity.isIdle, space.full.Load())
	from := r.cursor
	to, err := e.endOfRange(from, tableBytes, valueBytes)
	if r.cursor = to; to == nil {
		to, r.inPass = []byte{0xff}, false
	}
	isLast := !r.inPass
	e.startReclaimJob(func() error {
		if err == nil {
			if err := e.markPinnedTables(from, to); err != nil && e.checkOpen() == nil {
				e.logWarning("failed to free disk space", "err", err, "hint", diskHint)
			}
			err = e.db.Compact(e.ctx, from, to, false)
		}
		if err == nil && isLast {
			err = e.resumeRewrites()
		}
		if pebblefs.IsDiskFull(err) {
			space.garbage.Add(space.usage.Load()) // Another pass returns to this range
		}
		return err
	})
}

func (e *Engine) startReclaimJob(job func() error) {
	e.reclaim.isWorking.Store(true)
	e.background.Go(func() {
		err := job()
		e.reclaim.isWorking.Store(false)
		if err == nil {
			e.space.requestSample()
		} else if e.checkOpen() == nil {
			e.logWarning("failed to compact a key range to free space", "err", err)
		}
	})
}

// endOfRange returns the key at which the SSTables after from add up to a file size or to a size of
// separated values, or nil if they never do.
func (e *Engine) endOfRange(from []byte, tableBytes, valueBytes int64) ([]byte, error) {
	levels, err := e.db.SSTables()
	if err != nil {
		return nil, err
	}
	tables := slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool {
		return bytes.Compare(t.Smallest.UserKey, from) <= 0
	})
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	for _, t := range tables {
		tableBytes -= int64(t.Size)
		if len(t.GetBlobReferenceFiles()) > 0 {
			valueBytes -= int64(t.TableStats.RawValueSize)
		}
		if tableBytes <= 0 || valueBytes <= 0 {
			return t.Smallest.UserKey, nil
		}
	}
	return nil, nil
}
