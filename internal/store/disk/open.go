package disk

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
	"unkai/internal/store/disk/salvage"
)

// Open opens the store in cfg.Dir, and creates it if necessary. It returns a *salvage.DamageError if the
// store may lack a synced write.
//
// Open checks the files before Pebble can change them (salvage.Inspect), and drops the torn tails of its logs.
// Pebble then replays the WAL. Open finally records the state that the next start must find
// (position.go), and starts the background goroutines.
func Open(cfg Config) (*Engine, error) { return openEngine(cfg, false /* acceptLoss */) }

// openEngine opens a store. With acceptLoss, it also opens a consistent store that lacks writes.
func openEngine(cfg Config, acceptLoss bool) (*Engine, error) {
	cfg.setDefaults()
	if cfg.Buckets < 1 || cfg.Buckets > 1<<16 {
		return nil, fmt.Errorf("opening the store: invalid bucket count %d: must be from 1 to %d", cfg.Buckets, 1<<16)
	}
	e := newEngine(cfg)
	base := cfg.FS
	if base == nil {
		base = pebblefs.OverlapFS{FS: pebblefs.PrivateFS{FS: vfs.Default}, DeviceReads: &e.db.device.count}
	}
	watched, closer := vfs.WithDiskHealthChecks(base, pebblefs.SlowDiskThreshold, nil, e.health.onSlowDisk)
	e.db.fs = watched
	e.db.stopHealthChecks = func() { _ = closer.Close() }
	e.dir = layout.Directory{FS: e.db.fs, Path: cfg.Dir}
	if err := e.openStore(acceptLoss); err != nil {
		if e.health.hasFailed.Load() {
			<-e.health.failedCh
			err = errors.Join(err, e.health.failure)
		}
		return nil, fmt.Errorf("opening the store in %s: %w", cfg.Dir, errors.Join(err, e.cleanUpFailedOpen()))
	}
	return e, nil
}

func (e *Engine) cleanUpFailedOpen() error {
	var err error
	if e.db.DB != nil {
		err = e.db.Close()
	}
	if e.db.lock != nil {
		err = errors.Join(err, e.db.lock.Close())
	}
	e.db.stopHealthChecks()
	return errors.Join(err, e.commits.position.close(), e.mem.freeCaches())
}

// openStore locks the directory, opens Pebble, reads the metadata and starts the background
// goroutines. It does not clean up after an error.
func (e *Engine) openStore(acceptLoss bool) error {
	dir, start := e.cfg.Dir, time.Now()
	in, err := e.lockAndInspect(acceptLoss)
	isAccepted := acceptLoss && salvage.IsDamage(err) && in.IsConsistent
	if err != nil && !isAccepted {
		return err
	}
	if e.cfg.FS == nil {
		if err := pebblefs.MakePrivate(dir); err != nil {
			e.health.log.Warn("failed to make the store's files private", "err", err,
				"hint", "make this user the owner of the directory (chown -R)")
		}
	}
	reserve := uint64(e.cfg.ReserveBytes)
	if e.cfg.ReserveBytes <= 0 {
		reserve = layout.DefaultReserve(e.db.fs, dir)
	}
	ballast, err := pebblefs.OpenBallast(e.db.fs, dir, reserve)
	if err != nil {
		return err
	}
	e.space.fs = e.db.fs
	e.space.reserve = reserve
	e.space.ballast = ballast

	e.db.guard = &pebblefs.Guard{
		FS:           e.db.fs,
		Dir:          dir,
		HasFailed:    &e.health.hasFailed,
		Fail:         e.health.fail,
		SkipsSyncs:   e.cfg.Sync != SyncAlways,
		Ballast:      ballast,
		OnDiskUsage:  e.db.backoff.onDiskUsage,
		OnOutOfSpace: e.db.onOutOfSpace,
	}

	e.db.guard.Unthrottled.Store(true) // Until the first space sample

	e.isNew = in.IsNew
	e.commits.position = positionTracker{
		location: e.cfg.Files().Synced,
		policy:   e.cfg.Sync,
		log:      e.health.log,
		ballast:  ballast,
		state: layout.SyncedState{
			StoreID: in.Meta.StoreID, Boot: layout.HashBootID(in.BootID), Acked: in.Meta.Position,
		},
	}
	e.opened = opened{in.Meta.Position.Commit, in.Meta.Notes}
	e.commits.position.acked.Store(e.opened.commit)
	if err := e.prepareFiles(in); err != nil {
		return err
	}
	if e.db.DB, err = e.db.openPebble(); err != nil {
		return err
	}
	if err := e.loadMetadata(&in.Meta); err != nil {
		return err
	}
	// The due index lists keys by the time at which they expire or need a purge.
	if err := e.openDueIndex(); err != nil {
		return err
	}
	if err := e.finishRecovery(in); err != nil {
		return err
	}
	// retainShift shrinks the write buffers that are kept for reuse in proportion to the memtable.
	// The record caches get three quarters of CacheBytes, and Pebble's block cache gets the rest.
	retainShift := retainShiftFor(e.cfg.MemTableBytes)
	for i := range e.mem.shards {
		e.mem.shards[i].retainShift = retainShift
		if e.mem.shards[i].cache, err = newCache(int(e.cfg.CacheBytes / 4 * 3 / shardCount)); err != nil {
			return err
		}
		e.mem.cacheIndexes[i] = e.mem.shards[i].cache.index
	}
	e.commits.batch = e.db.newBatch(pebble.WithInitialSizeBytes(64<<10),
		pebble.WithMaxRetainedSizeBytes(maxRetainedBatch>>retainShift))
	e.space.sampleDisk()
	e.reclaim.ctx, e.reclaim.cancel = context.WithCancel(context.Background())
	e.db.guard.WaitForSpace.Store(true) // Until here, a full disk makes Open fail instead of blocking it
	e.background.Go(func() { e.space.run(e.health.done, e.reclaim.reclaimSpace) })
	if e.cfg.Sync == SyncInterval {
		e.background.Go(func() {
			for range wait.Ticks(e.health.done, e.cfg.SyncInterval) {
				_ = e.commits.forceSync() // An error has failed the store
			}
		})
	}
	go e.commits.commitLoop()
	go e.db.watchReads(e.db.stopReadWatch)
	e.health.log.Info("opened the store", "items", e.commits.total.Items, "tombstones", e.commits.total.Tombstones,
		"promises", e.commits.total.Promises,
		"bytes", e.commits.total.Bytes, "sync", e.cfg.Sync.String(), "took", time.Since(start))
	return nil
}

// lockAndInspect creates the directory and its lock file only if the store is not damaged. With acceptLoss, it
// always takes the lock, because a damaged store may be opened.
func (e *Engine) lockAndInspect(acceptLoss bool) (in *salvage.Inspection, err error) {
	// Taking the lock would create the lock file, so a store without one is also inspected before that.
	hasLockFile, _ := e.dir.Exists(layout.LockFile) // An error only causes that extra inspection
	if !acceptLoss && !hasLockFile {
		if in, err := salvage.Inspect(e.cfg.Files()); err != nil {
			return in, err
		}
	}
	if e.db.lock, err = e.dir.Lock(); err != nil {
		return nil, err
	}
	return salvage.Inspect(e.cfg.Files())
}

// prepareFiles makes the changes that must precede Pebble's recovery.
func (e *Engine) prepareFiles(in *salvage.Inspection) error {
	if err := errors.Join(e.dir.RemoveByPrefix(incomingPrefix), e.dir.RemoveByPrefix(salvage.TempDir)); err != nil {
		return fmt.Errorf("removing leftover files: %w", err)
	}
	for _, tail := range in.Tails {
		if err := salvage.DropTail(e.db.guard, tail, e.health.log); err != nil {
			return err
		}
	}
	e.db.blobFiles = pebblefs.NewBlobFS(e.db.guard, in.LostBlobs, e.db.rewrites.createOutput)
	if len(in.LostBlobs) > 0 {
		e.health.log.Warn("blob files are missing; their keys are restored from other replicas when read",
			"count", len(in.LostBlobs), "first", in.LostBlobs[0],
			"hint", "check the disk; if the files were moved, stop this node and move them back")
	}
	if len(in.LostBlobs) > 0 || in.Meta.Position.Generation < e.cfg.MinGeneration {
		// The checkpoint holds the Merkle trees of the last shutdown, which would hide the lost records from repair.
		if err := e.dir.Remove(layout.CheckpointFile); err != nil {
			return fmt.Errorf("removing the checkpoint: %w", err)
		}
	}
	// Remove the synced file if it is torn, or if the store has no ID yet. The first commit then picks a random ID,
	// which an old file would not match.
	if in.Meta.StoreID == 0 || in.Synced == (layout.SyncedState{}) {
		if err := e.commits.position.location.Remove(); err != nil {
			return err
		}
	}
	// Under a weak sync policy, a marker file (layout.UnsyncedFile) shows that the WAL is written without fsyncs. After
	// a power failure, the old marker is the evidence for that failure, and must stay until finishRecovery.
	if e.cfg.Sync == SyncAlways || in.LostPower {
		return nil
	}
	// The marker holds the operating system's boot ID, by which the next Open tells a killed process from a power
	// failure.
	return markUnsynced(layout.Directory{FS: e.db.guard, Path: e.cfg.Dir}, in.BootID)
}

// loadMetadata publishes the stored metadata, or writes that of a new store.
func (e *Engine) loadMetadata(m *layout.Metadata) error {
	if m.Version == 0 {
		b := e.db.newBatch()
		b.set(layout.FormatKey, layout.EncodeFormat(e.cfg.Buckets))
		e.commits.putCounts(b)
		return e.commits.commitBatch(b)
	}
	e.commits.generation.Store(m.Position.Generation)
	for b := range e.cfg.Buckets {
		e.buckets.minBallots[b].Store(uint64(m.MinBallots[kv.Bucket(b)]))
		if w, ok := m.Watermarks[kv.Bucket(b)]; ok {
			e.buckets.watermarks[b].Store(&w)
		}
	}
	return e.commits.readCounts()
}

// readCounts loads the stored counts and resolves a provisional delta.
func (c *committer) readCounts() error {
	stored, _, readErr := readKey(c.db, bytes.Clone(layout.CountsKey), 0)
	delta, key, err := layout.DecodeCounts(stored, &c.total)
	if key != nil {
		var ingested bool
		ingested, err = c.db.wasIngested(key)
		if ingested {
			c.total.Add(delta)
		}
	}
	if err := cmp.Or(readErr, err); err != nil {
		return fmt.Errorf("reading record counts: %w", err)
	}
	c.mem.baseCounts.Store(new(c.total))
	return nil
}

// finishRecovery makes the store's state the one that the next Open expects. It replaces the
// evidence of a power failure last, so that a crash does not turn an allowed loss into damage.
func (e *Engine) finishRecovery(in *salvage.Inspection) error {
	// MinGeneration is the last generation that the node has recorded outside the store. An older store gets here
	// if its loss is allowed: after a power failure without SyncAlways, or with acceptLoss.
	isOutdated := e.Generation() < e.cfg.MinGeneration
	if in.LostPower && (isOutdated || in.Meta.Position.IsBefore(in.Synced.Acked)) {
		e.health.log.Warn("the store lost unsynced writes in a power failure or OS crash", "sync", e.cfg.Sync.String(),
			"hint", "use --sync always to prevent this")
	}
	if isOutdated {
		if err := e.commitGeneration(e.cfg.MinGeneration); err != nil {
			return err
		}
	}
	if err := e.commits.forceSync(); err != nil {
		return err
	}
	e.commits.position.syncState()
	switch {
	case e.cfg.Sync == SyncAlways:
		return e.dir.Remove(layout.UnsyncedFile)
	case in.LostPower:
		return markUnsynced(layout.Directory{FS: e.db.guard, Path: e.cfg.Dir}, in.BootID)
	}
	return nil
}

// Generation returns the last number stored by SetGeneration. If it is lower than the caller expects, the store is
// an older copy or has lost data.
func (e *Engine) Generation() uint64 { return e.commits.generation.Load() }

// SetGeneration stores a generation number, durably under the sync policy.
func (e *Engine) SetGeneration(n uint64) error {
	if err := e.commits.runExclusive(func() error { return e.commitGeneration(n) }); err != nil {
		return fmt.Errorf("writing the store generation: %w", err)
	}
	return nil
}

func (e *Engine) commitGeneration(n uint64) error {
	b, s := e.db.newBatch(), e.currentDueState()
	s.generation = n
	b.set(layout.GenerationKey, layout.EncodeNumbers(nil, layout.GenerationKey, n))
	if err := e.commitWithDueState(b, s); err != nil {
		return err
	}
	e.commits.position.recordGeneration(n)
	return nil
}

// IsNew reports whether Open created the store.
func (e *Engine) IsNew() bool { return e.isNew }

// markUnsynced records that fsyncs of the WAL are skipped during this boot. Without a boot ID, the
// marker counts as a power failure.
func markUnsynced(dir layout.Directory, bootID []byte) error {
	if err := errors.Join(dir.WriteFile(layout.UnsyncedFile, bootID), dir.Sync()); err != nil {
		return fmt.Errorf("marking the WAL as unsynced: %w", err)
	}
	return nil
}
