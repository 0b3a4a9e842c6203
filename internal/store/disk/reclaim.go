package disk

import (
	"bytes"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// The reclaimer frees the space of replaced and deleted values. It acts after each space sample. A rewrite pass
// compacts one range of keys per step. Each step runs as a job on its own goroutine, and only one job runs at a
// time. garbage.go decides how much garbage a store tolerates. See docs/decisions/storage.md#reclaiming-disk-space.

// flushDeletes flushes the memtable, so that compactions can drop deleted data. A full store
// rejects most writes, so the memtable would otherwise never fill and the disk would stay full.
// Only one such flush runs at a time, because each creates a WAL file that uses space.
func (r *reclaimer) flushDeletes() {
	if r.space.pressure.Load() > 0 {
		r.requestRewritePass()
	}
	if r.reclaimFlush != nil {
		select {
		case <-r.reclaimFlush:
		default:
			r.space.hasDeletes.Store(true) // Retry at the next sample
			return
		}
	}
	if r.db.Metrics().MemTable.Count > 2 { // The flush would queue behind others
		r.space.hasDeletes.Store(true)
		return
	}
	var err error
	r.reclaimFlush, err = r.db.AsyncFlush()
	if err != nil && !r.health.hasFailed.Load() {
		r.health.log.Warn("failed to flush deletes to free space; retrying", "err", err)
		r.space.hasDeletes.Store(true)
	}
}

const (
	// A rewrite step selects SSTables of up to idleRewriteBytes in an idle store. Under load it selects
	// up to baseLevelsPerStep times the size of the base level.
	// A larger step needs more free space for its output; see rewriteStepLimits.
	idleRewriteBytes  = 64 << 20
	baseLevelsPerStep = 4
	// summarySamples is the number of space samples between two summaries of the SSTables.
	// A summary visits every SSTable, so it does not run at each sample.
	summarySamples = 4
)

// reclaimer turns garbage into free space. See reclaimSpace.
type reclaimer struct {
	storage
	commits    *committer
	readStats  func() store.Stats
	ctx        context.Context // Canceled by Close
	cancel     func()
	jobs       sync.WaitGroup
	passWanted atomic.Bool // See requestRewritePass
	evacuation evacuation  // Only the running job uses it
	triggers   triggerSet  // Only the running job uses it

	// Only the space monitor's goroutine uses these fields.
	reclaimFlush      <-chan struct{} // Closed when the last flushDeletes finishes; nil before the first
	activity          writeActivity
	pinned            pinnedCounter
	samples           int    // Counts up to the next summary; see summarySamples
	hasGuessed        bool   // spaceMonitor.garbage includes the garbage from before Open
	didEvacuate       bool   // The previous job was an evacuation
	inPass            bool   // A rewrite pass is in progress
	cursor            []byte // Key that the pass has reached
	passPressureBytes int64  // The part of spaceMonitor.pressureBytes that the pass covers
}

// requestRewritePass schedules a compaction of the whole store. A pass in progress finishes first.
func (r *reclaimer) requestRewritePass() { r.passWanted.Store(true) }

// reclaimSpace starts the work that turns garbage into free space. It runs after each space sample.
// Pebble compacts mainly when its levels grow, which they do not while the store is idle or full, or
// when small tombstones replace large values.
func (r *reclaimer) reclaimSpace() {
	if r.space.full.Load() && r.space.hasDeletes.Swap(false) {
		r.flushDeletes()
	}
	r.activity.addSample(r.space.totalWritten.Load())
	r.limitBlobGarbage()
	if r.activity.isIdle {
		if err := r.db.guard.EmptySpareWALs(r.db.DB); err != nil && !pebblefs.IsDiskFull(err) {
			r.health.logWarning("failed to free disk space", "err", err, "hint", diskHint)
		}
	}
	if r.db.isReclaiming.Load() {
		return
	}
	// An evacuation scans all keys. It alternates with passes, so that neither starves the other.
	mayEvacuate := !r.didEvacuate && !r.inPass
	r.didEvacuate = mayEvacuate && r.db.rewrites.corruptFile.Load() != 0
	if r.didEvacuate {
		id := r.db.rewrites.corruptFile.Swap(0)
		r.startReclaimJob(func() error { return r.runEvacuation(id) })
		return
	}
	if !r.inPass {
		r.beginPassIfNeeded()
	}
	if r.inPass {
		r.rewriteNextRange()
	}
}

// beginPassIfNeeded accounts for the previous pass, which has ended, and begins another if there is a
// reason for one.
// pressureBytes counts the bytes written under pressure that no finished pass has covered. awaitsRewrite reports
// that further deletes would take the space that a pass needs.
func (r *reclaimer) beginPassIfNeeded() {
	r.space.pressureBytes.Add(-r.passPressureBytes)
	r.passPressureBytes = 0
	wasRequested := r.passWanted.Swap(false)
	if wasRequested || r.space.awaitsRewrite() || r.needsRewritePass() {
		r.space.garbage.Store(0)
		r.passPressureBytes = r.space.pressureBytes.Load()
		r.inPass = true
	}
}

// limitBlobGarbage makes Pebble rewrite blob files while they hold too many unreferenced values. A
// full store tolerates none if that lets writes resume, or if the ballast is running out.
func (r *reclaimer) limitBlobGarbage() {
	space := r.space
	total, garbage := space.blobBytes.Load(), space.blobGarbage.Load()
	limit := r.garbageLimit(total)
	if space.needsToReclaim(garbage) {
		limit = 0
	}
	if space.full.Load() {
		r.db.rewrites.limitPause(maxFullRewritePause)
	}
	r.db.blobs.setGarbageRatio(min(1, float64(limit)/float64(max(total, 1))))
	if garbage > limit && !r.db.rewrites.isPaused() {
		_ = r.db.NewSnapshot().Close() // Makes Pebble pick a compaction; closing cannot fail
	}
}

// needsRewritePass reports whether enough data is shadowed to justify a pass. A full store starts
// one if it could free enough space for writes to resume, or after any delete if the ballast is
// running out.
func (r *reclaimer) needsRewritePass() bool {
	space := r.space
	replaced := space.garbage.Load()
	if replaced > 0 && space.needsToReclaim(replaced+space.blobGarbage.Load()) {
		return true
	}
	r.samples++
	if r.samples%summarySamples != 0 || !r.db.statsLoaded.Load() {
		return false
	}
	if r.hasGuessed && replaced < r.garbageLimit(0) { // Too little for a store of any size
		return false
	}
	levels, err := r.db.SSTables()
	if err != nil {
		r.health.logWarning("failed to free disk space", "err", err, "hint", diskHint)
		return false
	}
	tables, live := summarizeTables(levels), r.readStats()
	if !r.hasGuessed {
		replaced = space.garbage.Add(tables.guessShadowed(&live))
		r.hasGuessed = true
	}
	// Pebble's own compactions free some of the replaced data. A pass cannot free shadowed data that
	// a snapshot needs, and must not repeat until that snapshot closes.
	return min(replaced, tables.minShadowed(&live)) >= r.garbageLimit(tables.valueBytes)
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
func (r *reclaimer) rewriteNextRange() {
	space := r.space
	// space.free includes the ballast. The lower bound keeps the steps from shrinking as the ballast runs out.
	free := max(space.ballast.Target(), space.free.Load())
	tableBytes, valueBytes := rewriteStepLimits(r.db.sizes.baseLevel, free, r.activity.isIdle, space.full.Load())
	from := r.cursor
	to, err := r.endOfRange(from, tableBytes, valueBytes)
	r.cursor = to
	if to == nil {
		to = []byte{0xff} // Above all keys
		r.inPass = false
	}
	isLast := !r.inPass
	r.startReclaimJob(func() error {
		if err == nil {
			if err := r.writeTriggers(from, to); err != nil && r.health.checkOpen() == nil {
				r.health.logWarning("failed to free disk space", "err", err, "hint", diskHint)
			}
			err = r.db.Compact(r.ctx, from, to, false /* parallelize */)
		}
		if err == nil && isLast {
			// A corrupt blob file pauses blob rewrites. They resume if no SSTable refers to the evacuated file.
			err = r.resumeRewrites()
		}
		if pebblefs.IsDiskFull(err) {
			space.garbage.Add(space.usage.Load()) // Overstate the garbage, so that another pass retries this range
		}
		return err
	})
}

func (r *reclaimer) startReclaimJob(job func() error) {
	r.db.isReclaiming.Store(true)
	r.jobs.Go(func() {
		err := job()
		r.db.isReclaiming.Store(false)
		if err == nil {
			r.space.requestSample()
		} else if r.health.checkOpen() == nil {
			r.health.logWarning("failed to compact a key range to free space", "err", err)
		}
	})
}

// endOfRange returns the key at which the SSTables after from add up to a file size or to a size of
// separated values, or nil if they never do.
func (r *reclaimer) endOfRange(from []byte, tableBytes, valueBytes int64) ([]byte, error) {
	levels, err := r.db.SSTables()
	if err != nil {
		return nil, err
	}
	tables := slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool {
		return bytes.Compare(t.Smallest.UserKey, from) <= 0
	})
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int {
		return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey)
	})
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

// samplePebble returns Pebble's disk usage, and the part of it that running compactions and pending
// file deletions will free. It also updates the settings that depend on the store's size and backlog.
func (r *reclaimer) samplePebble() (total, transient int64) {
	r.db.iterators.closeAll() // Cached iterators pin memtables and obsolete files
	m, live := r.db.Metrics(), r.readStats()
	isBehind := pebblefs.IsBackgroundBehind(m, r.db.sizes.memTable) || r.areDeletionsBehind(m)
	r.db.guard.Unthrottled.Store(isBehind || r.space.full.Load())
	r.db.backlog.debt.Store(int64(m.Compact.EstimatedDebt))
	r.db.backlog.sublevels.Store(int64(m.Levels[0].Sublevels))
	// A value of at least minSplitBytes may have a second Pebble key, its body, which the Bloom filters also cover.
	maxBodies := min(live.Items, int64(m.BlobFiles.ValueSize/minSplitBytes))
	r.db.filtersFit.Store(r.db.canCacheFilters(maxBodies + live.Items + live.Tombstones + live.Promises))
	blobs := &m.BlobFiles
	tables := m.Total()
	// maxDepth limits the blob files that one SSTable references before a compaction copies its values.
	r.db.blobs.maxDepth.Store(blobDepthFor(tables.TablesCount, r.db.sizes.memTable))
	// SSTables that are small relative to the blob files are assumed to fit into the page cache, so reads
	// prefetch them.
	r.db.guard.WarmTables.Store(int64(blobs.LiveSize) > minBlobsPerTableByte*tables.TablesSize)
	r.space.blobBytes.Store(int64(blobs.ValueSize))
	r.space.blobGarbage.Store(int64(blobs.ValueSize - blobs.ReferencedValueSize))
	r.space.garbage.Add(r.pinned.takeReleased(m))
	blobs.Local.LiveSize = blobs.LiveSize // Pebble omits the files that existed at Open
	// Pebble knows the length of its WAL files but not their preallocated size.
	total = int64(m.DiskSpaceUsage()-m.WAL.PhysicalSize-m.WAL.ObsoletePhysicalSize) + r.db.guard.WALs.DiskUsage()
	return total, m.Compact.InProgressBytes + int64(m.Table.Local.ObsoleteSize+blobs.Local.ObsoleteSize)
}
