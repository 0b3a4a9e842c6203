package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/datadir"
	"unkai/internal/store/disk"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/store/memory"
)

// This file opens the node's store, and decides what happens if the store is damaged, missing or an older copy. The
// node has then lost Paxos promises, so it must not serve. It waits until other replicas cover the store
// (coverage.go). It then rejoins as a new incarnation with an empty store. A node that has lost a memory store
// rejoins without that wait. See docs/decisions/recovery.md.

// nodeStore is an instance's open store. A restart within the process replaces the instance, and localData.carried
// keeps a memory store across that restart.
type nodeStore struct {
	engine     store.Engine // Nil until the store is open
	checkpoint checkpoint   // Empty unless the store is unchanged since a graceful shutdown
	discarded  bool         // The records of an earlier incarnation were dropped
}

// The useful range of Storage.MaxStoreFiles.
const (
	MinStoreFiles = disk.MinOpenFiles
	MaxStoreFiles = disk.MaxOpenFiles
)

// openStore opens the store. If the store has lost data, the node rejoins as a new incarnation.
func (d *localData) openStore(ctx context.Context) (err error) {
	if d.cfg.Store == StoreMemory {
		err = d.openMemoryStore(ctx)
	} else {
		err = d.openDiskStore(ctx)
	}
	if err != nil {
		return fmt.Errorf("open the store: %w", err)
	}
	d.process.damage.Store(nil)
	// Record whether this run has --restored, so that the next start recognizes a flag that was left in the
	// configuration.
	if err := d.restoredFlag.RecordStart(); err != nil {
		return err
	}
	if d.starter.IsStale() {
		// The node has started on an old copy, which it has now replaced. It could not announce its address earlier,
		// because the announcement's timestamp would have made that copy look recent in a recovery.
		return d.cluster.members.AnnounceAddress()
	}
	return nil
}

func (d *localData) openMemoryStore(ctx context.Context) error {
	starter := d.starter
	hasOldRecords := starter.IsStale() && d.carried.hasStore.Load()
	if hasOldRecords {
		if err := d.awaitCoverage(ctx, &oldCopy); err != nil {
			return err
		}
		d.logReplacement()
	}
	if hasOldRecords || d.hasLostMemory() { // A restart loses a memory store's Paxos promises
		if err := starter.Rejoin(ctx); err != nil {
			return err
		}
		if err := errors.Join(d.carried.dropStore(), starter.RecordEmptyStore()); err != nil {
			return err
		}
	}
	if err := d.openEngine(d.cluster.members.Topology().Buckets); err != nil {
		return err
	}
	return d.beginRun()
}

// beginRun adds this process to the node's history. The store must be open and unchanged.
//
// After a crash, the store can hold later positions of other nodes than the earlier handshakes have presented. Those
// nodes are unchecked: they must connect again, to compare that evidence with their own history.
func (d *localData) beginRun() error {
	counter, _ := d.store.engine.(store.CommitCounter)
	unchecked, err := d.starter.BeginRun(counter)
	if d.cluster.port != nil {
		d.cluster.port.Reconnect(unchecked)
	}
	return err
}

// hasLostMemory reports whether the node had a memory store in an earlier process, and has none yet.
func (d *localData) hasLostMemory() bool {
	return d.cfg.Store == StoreMemory && !d.dir.IsNew() && !d.carried.hasStore.Load()
}

// checkFiles returns an error if a restart would not find this node's data. The store, which must be open, then
// acknowledges no further write.
func (d *localData) checkFiles() error {
	err := d.dir.CheckFiles(d.hasStoreOnDisk())
	if engine, ok := d.store.engine.(*disk.Engine); ok {
		engine.SetFilesMissing(err != nil)
	}
	return err
}

// hasStoreOnDisk reports whether the store's files are in the data directory.
func (d *localData) hasStoreOnDisk() bool { return d.cfg.Store != StoreMemory && d.cfg.Engine == nil }

// replacement is the progress of a node that must replace its store.
type replacement struct {
	covered     *storeDamage // The damage for which the other replicas were last found to hold all writes
	hasRejoined bool         // The managers have started a new incarnation of this node
}

// storeState says what a starting node may do with its disk store.
type storeState uint8

const (
	storeIntact      storeState = iota // It serves
	storeSuperseded                    // It is intact again, but belongs to the incarnation before the rejoin
	storeUncovered                     // It is damaged, and may hold the last copy of some writes
	storeCovered                       // Other replicas hold its writes, so the node may start a new incarnation
	storeDiscardable                   // It is covered, and the new incarnation has started
)

// classify returns the state of a store. damage is nil if the store has opened.
func (r *replacement) classify(damage *storeDamage) storeState {
	isCovered := damage != nil && r.covered != nil && *damage == *r.covered
	switch {
	case damage == nil && !r.hasRejoined:
		return storeIntact
	case damage == nil && r.hasRejoined:
		return storeSuperseded
	case isCovered && !r.hasRejoined:
		return storeCovered
	case isCovered && r.hasRejoined:
		return storeDiscardable
	}
	return storeUncovered
}

// openDiskStore opens an intact store. It replaces any other store with an empty one, but only
// after other replicas are known to cover it.
func (d *localData) openDiskStore(ctx context.Context) error {
	var r replacement
	for {
		// The operator may put files back during a wait, so the store is inspected after each step.
		damage, err := d.openIfIntact()
		if err != nil {
			return err
		}
		switch r.classify(damage) {
		case storeIntact:
			return d.useIntactStore()
		case storeSuperseded: // It may have writes to hand off
			err = errors.Join(d.journal.SetCondition(disaster.Outdated), d.closeEngine())
		case storeUncovered:
			r.covered = damage
			err = d.awaitCoverage(ctx, damage)
		case storeCovered:
			r.hasRejoined, err = d.tryRejoin(ctx)
			if !r.hasRejoined {
				r.covered = nil // The check has expired
			}
		case storeDiscardable:
			return d.replaceStore()
		}
		if err != nil {
			return err
		}
	}
}

func (d *localData) useIntactStore() error {
	if err := d.checkGeneration(); err != nil {
		return err
	}
	if err := d.beginRun(); err != nil {
		return err
	}
	return d.advanceGeneration()
}

// coverageLifetime is how long a node relies on one check of the other replicas.
// Those replicas can fail after the check, and the node must then keep its damaged store.
const coverageLifetime = 30 * time.Second

// tryRejoin reports whether the managers have started a new incarnation in time.
func (d *localData) tryRejoin(ctx context.Context) (bool, error) {
	limited, cancel := context.WithTimeout(ctx, coverageLifetime)
	defer cancel()
	err := d.starter.Rejoin(limited)
	if err != nil && limited.Err() != nil {
		d.process.onWaiting()
		return false, ctx.Err()
	}
	return err == nil, err
}

// openIfIntact opens the store, or returns why this incarnation must not use it.
// IsStale means that a peer knew a later state of this node at startup. It stays true after Rejoin. The journal's
// condition persists a loss that opening the store would not reveal, for example after a salvage.
func (d *localData) openIfIntact() (*storeDamage, error) {
	if d.starter.IsStale() {
		return &oldCopy, nil
	}
	if d.journal.Condition() != disaster.Intact {
		return &storeDamage{condition: disaster.Damaged, reason: "the store belongs to an earlier incarnation"}, nil
	}
	return d.tryOpenEngine(d.cluster.members.Topology().Buckets)
}

// tryOpenEngine opens the store, or returns its damage.
func (d *localData) tryOpenEngine(buckets int) (*storeDamage, error) {
	err := d.openEngine(buckets)
	switch damage, ok := errors.AsType[*salvage.DamageError](err); {
	case !ok:
		return nil, err
	case damage.Missing:
		return &storeDamage{condition: disaster.Empty, reason: damage.Reason}, nil
	case isForeignStore(d.dir.StorePath(), d.cluster.members.KnownTopology()):
		return &storeDamage{
			condition: disaster.Empty,
			reason:    "the store belongs to another cluster",
			isForeign: true,
		}, nil
	default:
		return &storeDamage{condition: disaster.Damaged, reason: damage.Reason, needsCopy: damage.NeedsCopy}, nil
	}
}

// isForeignStore reports whether a store is known to belong to another cluster, whose ID seeds the
// hashes of its keys. top may be nil.
func isForeignStore(dir string, top *topology.Topology) bool {
	reader, err := salvage.OpenReader(disk.Config{Dir: dir}.Files())
	if err != nil {
		return false
	}
	defer reader.Close()
	first, ok := reader.Next()
	return ok && top != nil && top.Space().Hash(first.Key) != first.Hash
}

func (d *localData) logReplacement() {
	d.cfg.Log.Warn(
		"the store is empty or an older copy: this node rejoins empty and copies its data from the other nodes",
		"data", d.cfg.DataDir, "reason", d.process.Damage())
}

// replaceStore gives a new incarnation an empty store.
func (d *localData) replaceStore() error {
	d.logReplacement()
	if err := d.openEmptyEngine(d.cluster.members.Topology().Buckets); err != nil {
		return fmt.Errorf("drop this node's stale data: %w", err)
	}
	d.store.discarded = true
	if err := d.starter.RecordEmptyStore(); err != nil {
		return err
	}
	if err := d.beginRun(); err != nil {
		return err
	}
	return errors.Join(d.advanceGeneration(), d.journal.SetCondition(disaster.Intact))
}

// openEmptyEngine removes the records of the closed store, and opens it.
func (d *localData) openEmptyEngine(buckets int) error {
	if d.cfg.Engine != nil {
		for b := range buckets {
			if err := d.cfg.Engine.DropBucket(kv.Bucket(b)); err != nil {
				return err
			}
		}
		return d.openEngine(buckets)
	}
	cfg, err := d.diskConfig(buckets)
	if err != nil {
		return err
	}
	// The other replicas cover only the store that this node used last. Any other may hold keys that
	// a recovery gave up, or that the operator wants back.
	remove := d.replaced.add // Moves the files aside and keeps them
	if !d.starter.IsStale() && d.journal.Condition() == disaster.Intact {
		if isLastUsed, err := salvage.IsLastUsed(cfg.Files()); err == nil && isLastUsed {
			remove = func(cfg disk.Config) error { return salvage.Discard(cfg.Files()) }
		}
	}
	if err := remove(cfg); err != nil {
		return err
	}
	cfg.MinGeneration = 0
	return d.useEngine(disk.Open(cfg))
}

func (d *localData) openEngine(buckets int) error {
	switch {
	case d.cfg.Engine != nil:
		return d.useEngine(d.cfg.Engine, nil)
	case d.cfg.Store == StoreMemory:
		return d.useEngine(d.carried.openStore(memory.Config{
			Buckets:    buckets,
			LimitBytes: d.cfg.MemoryBytes,
			Now:        d.cfg.Now,
		}))
	}
	cfg, err := d.diskConfig(buckets)
	if err != nil {
		return err
	}
	return d.useEngine(disk.Open(cfg))
}

// useEngine takes the results of opening an engine. Unless that failed, the engine becomes the store.
func (d *localData) useEngine(engine store.Engine, err error) error {
	if err == nil {
		d.store = nodeStore{engine: engine, checkpoint: d.takeCheckpoint(engine)}
	}
	return err
}

// closeEngine closes the store, unless it is in memory and so must outlive the instance.
func (d *localData) closeEngine() error {
	engine := d.store.engine
	d.store.engine = nil
	if engine == nil || d.carried.hasStore.Load() {
		return nil
	}
	return engine.Close()
}

// diskConfig returns the configuration of the store, and prepares the directory for the formats that the store writes.
func (d *localData) diskConfig(buckets int) (disk.Config, error) {
	if err := d.dir.RaiseFormat(topology.StoreFormatsLevel); err != nil {
		return disk.Config{}, err
	}
	policy, err := disk.ParseSyncPolicy(d.cfg.Sync)
	if err != nil {
		return disk.Config{}, err
	}
	generation, err := d.dir.GenerationFile().Load()
	return disk.Config{
		Dir:             d.dir.StorePath(),
		SyncedFile:      d.dir.SyncedPath(),
		MinGeneration:   generation,
		Buckets:         buckets,
		Sync:            policy,
		CacheBytes:      d.cfg.CacheBytes,
		MemTableBytes:   d.cfg.MemTableBytes,
		MaxPendingBytes: d.cfg.BufferBytes,
		MaxOpenFiles:    d.cfg.MaxStoreFiles,
		OnFailure:       d.process.Fail,
		Now:             d.cfg.Now,
		Log:             d.cfg.Log,
	}, err
}

// A generation number is stored both in the store and in a file of the data directory. It only grows, so
// a store with a lower number than the file is an older copy. epochShift places the topology's epoch in
// the upper half of the number, which reveals an older copy of the topology.
const epochShift = 32

// checkStoredEpoch is the check of checkGeneration for a store that is not open yet.
func (d *localData) checkStoredEpoch() error {
	generation, err := d.dir.GenerationFile().Load()
	if err != nil {
		return err
	}
	return d.checkEpochOf(generation)
}

func (d *localData) checkEpochOf(generation uint64) error {
	if generation>>epochShift > uint64(d.cluster.members.Topology().Epoch) {
		return fmt.Errorf("%s is older than the store; put the right file back, or start the other nodes first",
			d.dir.TopologyFile())
	}
	return nil
}

// checkGeneration rejects a topology that is older than the store, under which the node would drop
// the buckets that it has received since.
func (d *localData) checkGeneration() error {
	engine, ok := d.store.engine.(datadir.GenerationStore)
	if !ok {
		return nil
	}
	last, err := d.dir.GenerationFile().Load()
	if err != nil {
		return err
	}
	if engine.Generation() != last {
		d.store.checkpoint = checkpoint{} // A later run may have changed the store and lost its generation
	}
	return d.checkEpochOf(engine.Generation())
}

// advanceGeneration raises the store's generation, so that earlier copies of the store and of the
// topology can be detected.
func (d *localData) advanceGeneration() error {
	engine, ok := d.store.engine.(datadir.GenerationStore)
	if !ok {
		return nil
	}
	last, err := d.dir.GenerationFile().Load()
	if err != nil {
		return err
	}
	firstOfEpoch := uint64(d.cluster.members.Topology().Epoch) << epochShift
	next := max(engine.Generation(), last, firstOfEpoch) + 1
	if err := d.dir.GenerationFile().Set(engine, next); err != nil {
		return err
	}
	if d.cfg.Sync != "off" {
		return nil
	}
	// Peers detect an old copy by the node's position, which counts only fsynced commits. With --sync off, a copy of
	// any age could pass as current without this fsync.
	done := make(store.Result, 1)
	d.store.engine.Barrier(&store.Write{ForceSync: true, Callback: done})
	return <-done
}
