package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/core/disaster"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/datadir"
	"unkai/internal/store/disk"
	"unkai/internal/store/memory"
)

// nodeStore is an instance's open store.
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
func (n *instance) openStore(ctx context.Context) (err error) {
	if n.cfg.Store == StoreMemory {
		err = n.openMemoryStore(ctx)
	} else {
		err = n.openDiskStore(ctx)
	}
	if err != nil {
		return fmt.Errorf("open the store: %w", err)
	}
	n.process.damage.Store(nil)
	if err := n.restoredFlag.RecordStart(); err != nil {
		return err
	}
	if n.members.IsStale() {
		return n.members.AnnounceAddress()
	}
	return nil
}

func (n *instance) openMemoryStore(ctx context.Context) error {
	if n.hasLostMemory() { // A restart loses a memory store's Paxos promises
		if err := n.members.Rejoin(ctx); err != nil {
			return err
		}
	}
	return n.openEngine(n.members.Topology().Buckets)
}

// hasLostMemory reports whether the node had a memory store in an earlier process, and has none yet.
func (n *instance) hasLostMemory() bool {
	return n.cfg.Store == StoreMemory && !n.dir.IsNew() && !n.carried.hasStore.Load()
}

// openDiskStore opens an intact store. It replaces any other store with an empty one, but only
// after other replicas are known to cover it.
func (n *instance) openDiskStore(ctx context.Context) error {
	var covered *storeDamage
	hasRejoined := false
	for {
		// The operator may put files back during a wait, so the store is inspected after each step.
		damage, err := n.openIfIntact()
		switch {
		case err != nil:
		case damage == nil && !hasRejoined:
			return n.checkGeneration()
		case damage == nil: // It belongs to the old incarnation, but may have writes to hand off
			err = errors.Join(n.journal.SetCondition(disaster.Outdated), n.closeEngine())
		case covered == nil || *damage != *covered:
			covered, err = damage, n.awaitCoverage(ctx, damage)
		case hasRejoined:
			return n.replaceStore()
		default:
			if hasRejoined, err = n.tryRejoin(ctx); !hasRejoined {
				covered = nil
			}
		}
		if err != nil {
			return err
		}
	}
}

// coverageLifetime is how long a node relies on one check of the other replicas.
const coverageLifetime = 30 * time.Second

// tryRejoin reports whether the managers have started a new incarnation in time.
func (n *instance) tryRejoin(ctx context.Context) (bool, error) {
	limited, cancel := context.WithTimeout(ctx, coverageLifetime)
	defer cancel()
	err := n.members.Rejoin(limited)
	if err != nil && limited.Err() != nil {
		n.process.onWaiting()
		return false, ctx.Err()
	}
	return err == nil, err
}

func (n *instance) openIfIntact() (*storeDamage, error) {
	if n.members.IsStale() {
		return &storeDamage{condition: disaster.Outdated, reason: "the data directory is an older copy"}, nil
	}
	if n.journal.Condition() != disaster.Intact {
		return &storeDamage{condition: disaster.Damaged, reason: "the store belongs to an earlier incarnation"}, nil
	}
	return n.tryOpenEngine(n.members.Topology().Buckets)
}

// tryOpenEngine opens the store, or returns its damage.
func (n *instance) tryOpenEngine(buckets int) (*storeDamage, error) {
	err := n.openEngine(buckets)
	switch damage, ok := errors.AsType[*disk.DamageError](err); {
	case !ok:
		return nil, err
	case damage.Missing:
		return &storeDamage{condition: disaster.Empty, reason: damage.Reason}, nil
	case isForeignStore(n.dir.StorePath(), n.members.KnownTopology()):
		return &storeDamage{condition: disaster.Empty, reason: "the store belongs to another cluster", isForeign: true}, nil
	default:
		return &storeDamage{condition: disaster.Damaged, reason: damage.Reason, needsCopy: damage.NeedsCopy}, nil
	}
}

// isForeignStore reports whether a store is known to belong to another cluster, whose ID seeds the
// hashes of its keys. top may be nil.
func isForeignStore(dir string, top *topology.Topology) bool {
	reader, err := disk.OpenReader(disk.Config{Dir: dir})
	if err != nil {
		return false
	}
	defer reader.Close()
	first, ok := reader.Next()
	return ok && top != nil && top.Space().Hash(first.Key) != first.Hash
}

// replaceStore gives a new incarnation an empty store.
func (n *instance) replaceStore() error {
	n.cfg.Log.Warn("the store is empty or an older copy: this node rejoins empty and copies its data from the other nodes", "data", n.cfg.DataDir, "reason", n.process.Damage())
	if err := n.openEmptyEngine(n.members.Topology().Buckets); err != nil {
		return fmt.Errorf("drop this node's stale data: %w", err)
	}
	n.store.discarded = true
	return errors.Join(n.advanceGeneration(), n.journal.SetCondition(disaster.Intact))
}

func (n *instance) openEmptyEngine(buckets int) error {
	if n.cfg.Engine != nil {
		for b := range buckets {
			if err := n.cfg.Engine.DropBucket(unkai.Bucket(b)); err != nil {
				return err
			}
		}
		return n.openEngine(buckets)
	}
	cfg, err := n.diskConfig(buckets)
	if err != nil {
		return err
	}
	// The other replicas cover only the store that this node used last. Any other may hold keys that
	// a recovery gave up, or that the operator wants back.
	remove := n.kept.add
	if !n.members.IsStale() && n.journal.Condition() == disaster.Intact {
		if isLastUsed, err := disk.IsLastUsed(cfg); err == nil && isLastUsed {
			remove = disk.Discard
		}
	}
	if err := remove(cfg); err != nil {
		return err
	}
	cfg.MinGeneration = 0
	return n.useEngine(disk.Open(cfg))
}

func (n *instance) openEngine(buckets int) error {
	switch {
	case n.cfg.Engine != nil:
		return n.useEngine(n.cfg.Engine, nil)
	case n.cfg.Store == StoreMemory:
		return n.useEngine(n.carried.openStore(memory.Config{Buckets: buckets, LimitBytes: n.cfg.MemoryBytes, Now: n.cfg.Now}))
	}
	cfg, err := n.diskConfig(buckets)
	if err != nil {
		return err
	}
	return n.useEngine(disk.Open(cfg))
}

func (n *instance) useEngine(engine store.Engine, err error) error {
	if err == nil {
		n.store = nodeStore{engine: engine, checkpoint: n.takeCheckpoint(engine)}
	}
	return err
}

// closeEngine closes the store, unless it is in memory and so must outlive the instance.
func (n *instance) closeEngine() error {
	engine := n.store.engine
	if n.store.engine = nil; engine == nil || n.carried.hasStore.Load() {
		return nil
	}
	return engine.Close()
}

func (n *instance) diskConfig(buckets int) (disk.Config, error) {
	policy, err := disk.ParseSyncPolicy(n.cfg.Sync)
	if err != nil {
		return disk.Config{}, err
	}
	generation, err := n.dir.GenerationFile().Load()
	return disk.Config{
		Dir:            n.dir.StorePath(),
		SyncedFile:     n.dir.SyncedPath(),
		MinGeneration:  generation,
		Buckets:        buckets,
		Sync:           policy,
		CacheBytes:     n.cfg.CacheBytes,
		MemTableBytes:  n.cfg.MemTableBytes,
		MaxOpenFiles:   n.cfg.MaxStoreFiles,
		SeparateValues: n.dir.AllowsBlobFiles,
		ExtendRecords:  n.dir.AllowsExtendedRecords,
		OnFailure:      n.process.Fail,
		Now:            n.cfg.Now,
		Log:            n.cfg.Log,
	}, err
}

// epochShift places the topology's epoch in the upper half of a generation number.
const epochShift = 32

// checkGeneration rejects a topology that is older than the store, under which the node would drop
// the buckets that it has received since. It then advances the generation.
func (n *instance) checkGeneration() error {
	engine, ok := n.store.engine.(datadir.GenerationStore)
	if !ok {
		return nil
	}
	last, err := n.dir.GenerationFile().Load()
	if err != nil {
		return err
	}
	if engine.Generation() != last {
		n.store.checkpoint = checkpoint{} // A later run may have changed the store and lost its generation
	}
	if engine.Generation()>>epochShift > uint64(n.members.Topology().Epoch) {
		return fmt.Errorf("%s is older than the store; put the right file back, or start the other nodes first", n.dir.TopologyFile())
	}
	return n.advanceGeneration()
}

// advanceGeneration raises the store's generation, so that earlier copies of the store and of the
// topology can be detected.
func (n *instance) advanceGeneration() error {
	engine, ok := n.store.engine.(datadir.GenerationStore)
	if !ok {
		return nil
	}
	last, err := n.dir.GenerationFile().Load()
	if err != nil {
		return err
	}
	return n.dir.GenerationFile().Set(engine, max(engine.Generation(), last, uint64(n.members.Topology().Epoch)<<epochShift)+1)
}
