package disk

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// formatVersion is the version of the key and value layout. Open rejects a store with a higher one.
const formatVersion = 1

// Open opens the store in cfg.Dir, and creates it if necessary.
func Open(cfg Config) (*Engine, error) {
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
		base, e.bootID = overlapFS{privateFS{vfs.Default}, &e.device.count}, readBootID()
		if err := makePrivate(cfg.Dir); err != nil {
			e.log.Warn("failed to make the store's files private", "err", err, "hint", "make this user the owner of the directory (chown -R)")
		}
	}
	watched, closer := vfs.WithDiskHealthChecks(base, slowDiskThreshold, nil, func(i vfs.DiskSlowInfo) {
		e.logWarning("the disk is slow", "details", i.String(), "hint", "check the disk's health and other load on it")
	})
	e.fs, e.stopHealthChecks = watched, func() { _ = closer.Close() }
	if err := e.openStore(); err != nil {
		if e.hasFailed.Load() {
			<-e.failedCh
			err = errors.Join(err, e.failure)
		}
		return nil, fmt.Errorf("opening the store in %s: %w", cfg.Dir, errors.Join(err, e.cleanUpFailedOpen()))
	}
	return e, nil
}

const slowDiskThreshold = 5 * time.Second

func (e *Engine) cleanUpFailedOpen() error {
	var err error
	if e.db != nil {
		err = e.db.Close()
	}
	if e.lock != nil {
		err = errors.Join(err, e.lock.Close())
	}
	e.stopHealthChecks()
	return errors.Join(err, e.freeCaches())
}

// openStore locks the directory, opens Pebble, reads the metadata and starts the background
// goroutines. It does not clean up after an error.
func (e *Engine) openStore() error {
	dir := e.cfg.Dir
	if err := createDir(e.fs, dir); err != nil {
		return err
	}
	lock, err := pebble.LockDirectory(dir, e.fs)
	if err != nil {
		if errors.Is(err, fs.ErrPermission) {
			return err
		}
		return fmt.Errorf("%w (%w)", ErrInUse, err)
	}
	e.lock = lock
	isNew, err := e.inspectDir()
	if err != nil {
		return err
	}
	reserve := uint64(e.cfg.ReserveBytes)
	if e.cfg.ReserveBytes <= 0 {
		reserve = defaultReserve(e.fs, dir)
	}
	ballast, err := openBallast(e.fs, dir, reserve)
	if err != nil {
		return err
	}
	e.space = &spaceMonitor{
		fs: e.fs, dir: dir, reserve: reserve, ballast: ballast,
		samplePebble: e.samplePebble, warn: e.log.Warn, wakeup: wait.NewSignal(),
	}

	e.guard = &guardFS{
		FS: e.fs, dir: dir, hasFailed: &e.hasFailed, fail: e.fail,
		policy: e.cfg.Sync, syncs: &e.syncs, onDiskUsage: e.backoff.onDiskUsage,
		ballast: ballast, onOutOfSpace: e.onOutOfSpace,
	}

	e.guard.unthrottled.Store(true) // Until the first space sample

	start := time.Now()
	if err := e.removeIncomingTables(); err != nil {
		return err
	}
	if err := e.prepareWAL(); err != nil {
		return err
	}
	if e.db, err = e.openPebble(); err != nil {
		return err
	}
	if err := e.readMeta(isNew); err != nil {
		return err
	}
	e.isNew = isNew
	if err := e.readGeneration(); err != nil {
		return err
	}
	if err := e.openDueIndex(); err != nil {
		return err
	}
	if e.cfg.Sync == SyncAlways {
		if err := e.removeUnsyncedMarker(); err != nil {
			return err
		}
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
	e.guard.waitForSpace.Store(true)
	e.background.Go(func() { e.space.run(e.done) })
	if e.cfg.Sync == SyncInterval {
		e.background.Go(func() { e.guard.wals.syncLoop(e.cfg.SyncInterval, e.done) })
	}
	go e.commitLoop()
	go e.watchReads(e.stopReadWatch)
	e.log.Info("opened the store", "items", e.total.items, "tombstones", e.total.tombstones, "promises", e.total.promises,
		"bytes", e.total.bytes, "sync", e.cfg.Sync.String(), "took", time.Since(start))
	return nil
}

// createDir durably creates a directory.
func createDir(fsys vfs.FS, dir string) error {
	if err := fsys.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("creating the directory: %w", err)
	}
	parent, err := fsys.OpenDir(fsys.PathDir(dir))
	if err != nil {
		return fmt.Errorf("creating the directory: %w", err)
	}
	if err := errors.Join(parent.Sync(), parent.Close()); err != nil {
		return fmt.Errorf("creating the directory: %w", err)
	}
	return nil
}

// inspectDir reports whether the directory has no store yet. It rejects a directory with other
// data.
func (e *Engine) inspectDir() (isNew bool, err error) {
	desc, err := pebble.Peek(e.cfg.Dir, e.fs)
	if err != nil {
		return false, fmt.Errorf("checking for an existing store: %w", err)
	}
	if desc.Exists {
		return false, nil
	}
	names, err := e.fs.List(e.cfg.Dir)
	if err != nil {
		return false, fmt.Errorf("checking for an existing store: %w", err)
	}
	for _, n := range names {
		if !isLeftoverFile(n) {
			return false, fmt.Errorf("%w: found %q", ErrNotAStore, n)
		}
	}
	return true, nil
}

// isLeftoverFile reports whether an interrupted store creation may have left the file.
func isLeftoverFile(file string) bool {
	for _, p := range []string{"LOCK", "MANIFEST-", "OPTIONS-", "CURRENT", "marker.", "temporary.", unsyncedFile} {
		if strings.HasPrefix(file, p) {
			return true
		}
	}
	return strings.HasSuffix(file, ".log") || strings.HasSuffix(file, ".dbtmp")
}

func (e *Engine) openPebble() (*pebble.DB, error) {
	isSmallDisk := e.chooseSizes()
	e.guard.wals.preallocSize = int64(e.sizes.memTable / 8)
	missing, err := e.findMissingBlobFiles()
	if err != nil {
		return nil, fmt.Errorf("listing the blob files: %w", err)
	}
	if len(missing) > 0 {
		e.log.Warn("blob files are missing; their keys are restored from other replicas when read", "count", len(missing), "first", missing[0],
			"hint", "check the disk; if the files were moved, stop this node and move them back")
		if err := e.removeCheckpoint(); err != nil {
			return nil, fmt.Errorf("removing the checkpoint: %w", err)
		}
	}
	e.memFilter.init(e.sizes.memTable)
	e.rewrites.e = e
	e.blobs.setGarbageRatio(1) // These two apply until the first space sample
	e.blobs.maxDepth.Store(maxBlobDepth)
	blockCache := pebble.NewCache(e.blockCacheSize())
	defer blockCache.Unref()
	o := e.newPebbleOptions(&blobFS{e.guard, &e.rewrites, missing}, blockCache)
	if isSmallDisk {
		o.Cleaner = noRecycleCleaner{}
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

func (e *Engine) readMeta(isNew bool) error {
	v, closer, err := e.db.Get(formatKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return e.initMeta(isNew)
	}
	if err != nil {
		return fmt.Errorf("reading the format version: %w", err)
	}
	v, err = stripChecksum(formatKey, append([]byte(nil), v...))
	if err := errors.Join(err, closer.Close()); err != nil {
		return fmt.Errorf("reading the format version: %w", err)
	}
	if len(v) < 6 {
		return fmt.Errorf("reading the format version: %w", errCorruptMeta)
	}
	if got := binary.LittleEndian.Uint16(v); got != formatVersion {
		return fmt.Errorf("%w: format %d, but this version supports %d", ErrNewerFormat, got, formatVersion)
	}
	if got := int(binary.LittleEndian.Uint32(v[2:])); got != e.cfg.Buckets {
		return fmt.Errorf("%w: %d, but %d are configured", ErrBucketCountMismatch, got, e.cfg.Buckets)
	}
	if err := e.readCounts(); err != nil {
		return err
	}
	return errors.Join(e.readMinBallots(), e.readWatermarks())
}

func (e *Engine) readGeneration() error {
	v, closer, err := e.db.Get(generationKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading the store generation: %w", err)
	}
	v, err = stripChecksum(generationKey, append([]byte(nil), v...))
	if err = errors.Join(err, closer.Close()); err == nil && len(v) != 8 {
		err = errCorruptMeta
	}
	if err != nil {
		return fmt.Errorf("reading the store generation: %w", err)
	}
	e.generation.Store(binary.LittleEndian.Uint64(v))
	return nil
}

// Generation returns the last number stored by SetGeneration. If it is lower than the caller
// expects, the store is an older copy or has lost data.
func (e *Engine) Generation() uint64 { return e.generation.Load() }

// SetGeneration stores a generation number, durably under the sync policy.
func (e *Engine) SetGeneration(n uint64) error {
	b := e.db.NewBatch()
	if err := b.Set(generationKey, appendChecksum(generationKey, binary.LittleEndian.AppendUint64(nil, n)), nil); err != nil {
		return fmt.Errorf("writing the store generation: %w", err)
	}
	err := e.runExclusive(func() error {
		s := e.currentDueState()
		s.generation = n
		return e.commitWithDueState(b, s)
	})
	if err != nil {
		return fmt.Errorf("writing the store generation: %w", err)
	}
	return nil
}

// IsNew reports whether Open created the store.
func (e *Engine) IsNew() bool { return e.isNew }

// initMeta writes the initial metadata. It rejects a Pebble database that already contains keys.
func (e *Engine) initMeta(isNew bool) error {
	if !isNew {
		it, err := e.db.NewIter(nil)
		if err != nil {
			return fmt.Errorf("checking for an existing store: %w", err)
		}
		hasKeys := it.First()
		if err := it.Close(); err != nil {
			return fmt.Errorf("checking for an existing store: %w", err)
		}
		if hasKeys {
			return ErrNotAStore
		}
	}
	v := binary.LittleEndian.AppendUint16(nil, formatVersion)
	v = binary.LittleEndian.AppendUint32(v, uint32(e.cfg.Buckets))
	b := e.db.NewBatch()
	if err := b.Set(formatKey, appendChecksum(formatKey, v), nil); err != nil {
		return fmt.Errorf("writing the format version: %w", err)
	}
	if err := e.putCounts(b); err != nil {
		return err
	}
	return e.commitBatch(b)
}

func (e *Engine) readMinBallots() error {
	return e.forEachBucketMeta(minBallotPrefix(), func(b unkai.Bucket, key, stored []byte) error {
		n, err := decodeMetaUint64(key, stored)
		if err != nil {
			return fmt.Errorf("reading the minimum ballot of bucket %d: %w", b, err)
		}
		e.minBallots[b].Store(n)
		return nil
	})
}

func (e *Engine) forEachBucketMeta(prefix []byte, f func(b unkai.Bucket, key, value []byte) error) error {
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)})
	if err != nil {
		return fmt.Errorf("reading %q: %w", prefix[1:], err)
	}
	for it.First(); it.Valid(); it.Next() {
		k := it.Key()[len(prefix):]
		if len(k) != 2 || int(binary.BigEndian.Uint16(k)) >= e.cfg.Buckets {
			err = fmt.Errorf("reading %q: malformed key", prefix[1:])
			break
		}
		if err = f(unkai.Bucket(binary.BigEndian.Uint16(k)), it.Key(), it.Value()); err != nil {
			break
		}
	}
	return errors.Join(err, it.Error(), it.Close())
}

// samplePebble returns Pebble's disk usage, and the part of it that running compactions and pending
// file deletions will free. It also updates the settings that depend on the store's size and backlog.
func (e *Engine) samplePebble() (total, transient int64) {
	m, live := e.db.Metrics(), e.Stats()
	e.guard.unthrottled.Store(isBackgroundBehind(m) || e.space.full.Load())
	e.filtersFit.Store(e.canCacheFilters(live.Items + live.Tombstones + live.Promises))
	blobs := &m.BlobFiles
	tables := m.Total()
	e.blobs.maxDepth.Store(blobDepthFor(tables.TablesCount, e.sizes.memTable))
	e.guard.warmTables.Store(int64(blobs.LiveSize) > minBlobsPerTableByte*tables.TablesSize)
	e.space.blobBytes.Store(int64(blobs.ValueSize))
	e.space.blobGarbage.Store(int64(blobs.ValueSize - blobs.ReferencedValueSize))
	e.space.garbage.Add(e.reclaim.pinned.takeReleased(m))
	blobs.Local.LiveSize = blobs.LiveSize // Pebble omits the files that existed at Open
	// Pebble knows the length of its WAL files but not their preallocated size.
	total = int64(m.DiskSpaceUsage()-m.WAL.PhysicalSize-m.WAL.ObsoletePhysicalSize) + e.guard.wals.diskUsage()
	return total, m.Compact.InProgressBytes + int64(m.Table.Local.ObsoleteSize+blobs.Local.ObsoleteSize)
}

func encodeMetaUint64(key []byte, n uint64) []byte {
	return appendChecksum(key, binary.LittleEndian.AppendUint64(nil, n))
}

func decodeMetaUint64(key, stored []byte) (uint64, error) {
	v, err := stripChecksum(key, stored)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, errCorruptMeta
	}
	return binary.LittleEndian.Uint64(v), nil
}
