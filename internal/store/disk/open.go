package disk

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// formatVersion is the version of the key and value layout. Open rejects a store with a higher one.
const formatVersion = 1

// Open opens the store in cfg.Dir, and creates it if necessary. It returns a *DamageError if the
// store may lack a synced write.
func Open(cfg Config) (*Engine, error) { return openEngine(cfg, false) }

// openEngine opens a store. With acceptLoss, it also opens a consistent store that lacks writes.
func openEngine(cfg Config, acceptLoss bool) (*Engine, error) {
	cfg.setDefaults()
	e := &Engine{
		cfg: cfg,
		log: cfg.Log.With("store", cfg.Dir),

		minBallots: make([]atomic.Uint64, cfg.Buckets),
		watermarks: make([]atomic.Pointer[unkai.Watermark], cfg.Buckets),
		bucketGens: make([]atomic.Uint32, cfg.Buckets),
		dropGates:  make([]atomic.Pointer[dropGate], cfg.Buckets),
		runs:       runSet{byBucket: make([]atomic.Pointer[[]*sortedRun], cfg.Buckets)},

		wakeup:        wait.NewSignal(),
		delay:         newCommitDelay(),
		failedCh:      make(chan struct{}),
		writesAborted: make(chan struct{}),
		done:          make(chan struct{}),
		committerDone: make(chan struct{}),
		readStalled:   make(chan struct{}),
		stopReadWatch: make(chan struct{}),
	}
	e.scratch.New = func() any { return new([]byte) }
	e.baseCounts.Store(new(counts))
	e.lazySync.initTimer(e.wakeCommitter)
	if cfg.Buckets < 1 || cfg.Buckets > 1<<16 {
		return nil, fmt.Errorf("opening the store: invalid bucket count %d: must be from 1 to %d", cfg.Buckets, 1<<16)
	}
	base := cfg.FS
	if base == nil {
		base = pebblefs.OverlapFS{FS: pebblefs.PrivateFS{FS: vfs.Default}, DeviceReads: &e.device.count}
	}
	watched, closer := vfs.WithDiskHealthChecks(base, pebblefs.SlowDiskThreshold, nil, func(i vfs.DiskSlowInfo) {
		e.logWarning("the disk is slow", "details", i.String(), "hint", "check the disk's health and other load on it")
	})
	e.fs, e.stopHealthChecks = watched, func() { _ = closer.Close() }
	e.dir = directory{e.fs, cfg.Dir}
	if err := e.openStore(acceptLoss); err != nil {
		if e.hasFailed.Load() {
			<-e.failedCh
			err = errors.Join(err, e.failure)
		}
		return nil, fmt.Errorf("opening the store in %s: %w", cfg.Dir, errors.Join(err, e.cleanUpFailedOpen()))
	}
	return e, nil
}

func (e *Engine) cleanUpFailedOpen() error {
	var err error
	if e.db != nil {
		err = e.db.Close()
	}
	if e.lock != nil {
		err = errors.Join(err, e.lock.Close())
	}
	e.stopHealthChecks()
	return errors.Join(err, e.position.close(), e.freeCaches())
}

// openStore locks the directory, opens Pebble, reads the metadata and starts the background
// goroutines. It does not clean up after an error.
func (e *Engine) openStore(acceptLoss bool) error {
	dir, start := e.cfg.Dir, time.Now()
	in, err := e.lockAndInspect()
	isAccepted := acceptLoss && isDamage(err) && in.isConsistent
	if err != nil && !isAccepted {
		return err
	}
	if e.cfg.FS == nil {
		if err := pebblefs.MakePrivate(dir); err != nil {
			e.log.Warn("failed to make the store's files private", "err", err, "hint", "make this user the owner of the directory (chown -R)")
		}
	}
	reserve := uint64(e.cfg.ReserveBytes)
	if e.cfg.ReserveBytes <= 0 {
		reserve = defaultReserve(e.fs, dir)
	}
	ballast, err := pebblefs.OpenBallast(e.fs, dir, reserve)
	if err != nil {
		return err
	}
	e.space = &spaceMonitor{
		fs: e.fs, dir: dir, reserve: reserve, ballast: ballast,
		samplePebble: e.samplePebble, warn: e.log.Warn, wakeup: wait.NewSignal(),
	}

	e.guard = &pebblefs.Guard{
		FS:           e.fs,
		Dir:          dir,
		HasFailed:    &e.hasFailed,
		Fail:         e.fail,
		SkipsSyncs:   e.cfg.Sync != SyncAlways,
		Ballast:      ballast,
		OnDiskUsage:  e.backoff.onDiskUsage,
		OnOutOfSpace: e.onOutOfSpace,
	}

	e.guard.Unthrottled.Store(true) // Until the first space sample

	e.isNew = in.isNew
	e.position = positionTracker{
		location: e.cfg.syncedFile(),
		policy:   e.cfg.Sync,
		log:      e.log,
		ballast:  ballast,
		state:    syncedState{storeID: in.meta.storeID, boot: hashBootID(in.bootID), acked: in.meta.position},
	}
	if err := e.prepareFiles(in); err != nil {
		return err
	}
	if e.db, err = e.openPebble(); err != nil {
		return err
	}
	if err := e.loadMetadata(&in.meta); err != nil {
		return err
	}
	if err := e.openDueIndex(); err != nil {
		return err
	}
	if err := e.finishRecovery(in); err != nil {
		return err
	}
	retainShift := retainShiftFor(e.cfg.MemTableBytes)
	for i := range e.shards {
		e.shards[i].retainShift = retainShift
		if e.shards[i].cache, err = newCache(int(e.cfg.CacheBytes / 4 * 3 / shardCount)); err != nil {
			return err
		}
		e.cacheIndexes[i] = e.shards[i].cache.index
	}
	e.batch = e.db.NewBatch(pebble.WithInitialSizeBytes(64<<10), pebble.WithMaxRetainedSizeBytes(maxRetainedBatch>>retainShift))
	e.space.sampleDisk()
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.space.flushDeletes, e.space.reclaimSpace = e.flushDeletes, e.reclaimSpace
	e.guard.WaitForSpace.Store(true)
	e.background.Go(func() { e.space.run(e.done) })
	if e.cfg.Sync == SyncInterval {
		e.background.Go(func() { e.guard.WALs.SyncLoop(e.cfg.SyncInterval, e.done) })
	}
	go e.commitLoop()
	go e.watchReads(e.stopReadWatch)
	e.log.Info("opened the store", "items", e.total.items, "tombstones", e.total.tombstones, "promises", e.total.promises,
		"bytes", e.total.bytes, "sync", e.cfg.Sync.String(), "took", time.Since(start))
	return nil
}

// lockAndInspect creates the directory and its lock file only if the store is not damaged.
func (e *Engine) lockAndInspect() (in *inspection, err error) {
	if !e.dir.contains(lockFile) {
		if in, err := inspectStore(&e.cfg); err != nil {
			return in, err
		}
	}
	if e.lock, err = e.dir.lock(); err != nil {
		return nil, err
	}
	return inspectStore(&e.cfg)
}

// prepareFiles makes the changes that must precede Pebble's recovery.
func (e *Engine) prepareFiles(in *inspection) error {
	if err := errors.Join(e.dir.removeByPrefix(incomingPrefix), e.dir.removeByPrefix(salvageTemp)); err != nil {
		return fmt.Errorf("removing leftover files: %w", err)
	}
	for _, tail := range in.tails {
		if err := dropTail(e.guard, tail, e.log); err != nil {
			return err
		}
	}
	e.blobFiles = pebblefs.NewBlobFS(e.guard, in.lostBlobs, e.rewrites.createOutput)
	if len(in.lostBlobs) > 0 {
		e.log.Warn("blob files are missing; their keys are restored from other replicas when read", "count", len(in.lostBlobs), "first", in.lostBlobs[0],
			"hint", "check the disk; if the files were moved, stop this node and move them back")
	}
	if len(in.lostBlobs) > 0 || in.meta.position.generation < e.cfg.MinGeneration {
		if err := e.dir.remove(checkpointFile); err != nil {
			return fmt.Errorf("removing the checkpoint: %w", err)
		}
	}
	if in.meta.storeID == 0 || in.synced == (syncedState{}) { // The file is torn, or will not match the store's new ID
		if err := e.position.location.remove(); err != nil {
			return err
		}
	}
	if e.cfg.Sync == SyncAlways || in.lostPower {
		return nil
	}
	return markUnsynced(directory{e.guard, e.cfg.Dir}, in.bootID)
}

// loadMetadata publishes the stored metadata, or writes that of a new store.
func (e *Engine) loadMetadata(m *metadata) error {
	if m.version == 0 {
		b := e.db.NewBatch()
		if err := errors.Join(b.Set(formatKey, encodeFormat(e.cfg.Buckets), nil), e.putCounts(b)); err != nil {
			return err
		}
		return e.commitBatch(b)
	}
	e.generation.Store(m.position.generation)
	for b := range e.cfg.Buckets {
		e.minBallots[b].Store(uint64(m.minBallots[unkai.Bucket(b)]))
		if w, ok := m.watermarks[unkai.Bucket(b)]; ok {
			e.watermarks[b].Store(&w)
		}
	}
	return e.readCounts()
}

// finishRecovery makes the store's state the one that the next Open expects. It replaces the
// evidence of a power failure last, so that a crash does not turn an allowed loss into damage.
func (e *Engine) finishRecovery(in *inspection) error {
	isOutdated := e.Generation() < e.cfg.MinGeneration
	if in.lostPower && (isOutdated || in.meta.position.isBefore(in.synced.acked)) {
		e.log.Warn("the store lost unsynced writes in a power failure or OS crash", "sync", e.cfg.Sync.String(),
			"hint", "use --sync always to prevent this")
	}
	if isOutdated {
		if err := e.commitGeneration(e.cfg.MinGeneration); err != nil {
			return err
		}
	}
	e.guard.WALs.SyncAll()
	if e.hasFailed.Load() {
		return store.ErrFailed
	}
	e.position.syncState()
	switch {
	case e.cfg.Sync == SyncAlways:
		return e.dir.remove(unsyncedFile)
	case in.lostPower:
		return markUnsynced(directory{e.guard, e.cfg.Dir}, in.bootID)
	}
	return nil
}

func (e *Engine) openPebble() (*pebble.DB, error) {
	isSmallDisk := e.chooseSizes()
	e.guard.WALs.PreallocSize = int64(e.sizes.memTable / 8)
	e.memFilter.init(e.sizes.memTable)
	e.rewrites.e = e
	e.blobs.setGarbageRatio(1) // These two apply until the first space sample
	e.blobs.maxDepth.Store(maxBlobDepth)
	blockCache := pebble.NewCache(e.blockCacheSize())
	defer blockCache.Unref()
	o := e.newPebbleOptions(e.blobFiles, blockCache)
	if isSmallDisk {
		o.Cleaner = pebblefs.NoRecycleCleaner{}
	}
	o.EnsureDefaults()
	db, err := pebble.Open(e.cfg.Dir, o)
	if err == nil {
		e.readerOptions = o.MakeReaderOptions()
	}
	if err == nil && e.hasFailed.Load() {
		err = errors.Join(store.ErrFailed, db.Close())
		db = nil
	}
	return db, err
}

// Generation returns the last number stored by SetGeneration. If it is lower than the caller
// expects, the store is an older copy or has lost data.
func (e *Engine) Generation() uint64 { return e.generation.Load() }

// SetGeneration stores a generation number, durably under the sync policy.
func (e *Engine) SetGeneration(n uint64) error {
	if err := e.runExclusive(func() error { return e.commitGeneration(n) }); err != nil {
		return fmt.Errorf("writing the store generation: %w", err)
	}
	return nil
}

func (e *Engine) commitGeneration(n uint64) error {
	b, s := e.db.NewBatch(), e.currentDueState()
	s.generation = n
	if err := b.Set(generationKey, encodeNumbers(nil, generationKey, n), nil); err != nil {
		return err
	}
	if err := e.commitWithDueState(b, s); err != nil {
		return err
	}
	e.position.recordGeneration(n)
	return nil
}

// IsNew reports whether Open created the store.
func (e *Engine) IsNew() bool { return e.isNew }

// samplePebble returns Pebble's disk usage, and the part of it that running compactions and pending
// file deletions will free. It also updates the settings that depend on the store's size and backlog.
func (e *Engine) samplePebble() (total, transient int64) {
	m, live := e.db.Metrics(), e.Stats()
	e.guard.Unthrottled.Store(pebblefs.IsBackgroundBehind(m) || e.space.full.Load())
	e.filtersFit.Store(e.canCacheFilters(live.Items + live.Tombstones + live.Promises))
	blobs := &m.BlobFiles
	tables := m.Total()
	e.blobs.maxDepth.Store(blobDepthFor(tables.TablesCount, e.sizes.memTable))
	e.guard.WarmTables.Store(int64(blobs.LiveSize) > minBlobsPerTableByte*tables.TablesSize)
	e.space.blobBytes.Store(int64(blobs.ValueSize))
	e.space.blobGarbage.Store(int64(blobs.ValueSize - blobs.ReferencedValueSize))
	e.space.garbage.Add(e.reclaim.pinned.takeReleased(m))
	blobs.Local.LiveSize = blobs.LiveSize // Pebble omits the files that existed at Open
	// Pebble knows the length of its WAL files but not their preallocated size.
	total = int64(m.DiskSpaceUsage()-m.WAL.PhysicalSize-m.WAL.ObsoletePhysicalSize) + e.guard.WALs.DiskUsage()
	return total, m.Compact.InProgressBytes + int64(m.Table.Local.ObsoleteSize+blobs.Local.ObsoleteSize)
}
