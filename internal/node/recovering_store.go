package node

import (
	"context"
	"errors"
	"time"

	"unkai/internal/cluster/recovery"
	"unkai/internal/core/disaster"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/store/disk/salvage"
)

// spaceRetryDelay is the time between attempts to open or copy a store on a full disk.
// An attempt may copy much of the store before it fails, and the operator needs time to free space.
const spaceRetryDelay = 10 * time.Second

// recoveringStore implements recovery.Store. It opens the node's store for a recovery.
//
// A normal start never serves from a damaged store. A recovery wants every record that is left, so this type
// salvages such a store.
type recoveringStore struct {
	*localData
	buckets int // The number of buckets in the recovered cluster
}

// Open opens the store, and salvages it if it is damaged.
func (s recoveringStore) Open(ctx context.Context) (store.Engine, error) {
	// A memory store has lost its records with the previous process.
	if s.hasLostMemory() {
		if err := s.journal.SetCondition(disaster.Empty); err != nil {
			return nil, err
		}
	}
	return s.retryWhileFull(ctx, s.openOrSalvage)
}

func (s recoveringStore) openOrSalvage(ctx context.Context) error {
	damage, err := s.tryOpenEngine(s.buckets)
	if damage == nil {
		return err
	}
	s.process.damage.Store(damage)
	switch {
	case s.journal.HasInventory():
		// The node has already described its records to the others, which may rely on them. A salvage
		// could drop some, so the operator must start the recovery again.
		return s.cluster.recovery.AwaitNewRequest(ctx)
	case damage.needsCopy:
		if err := s.cluster.recovery.AwaitSpace(ctx); err != nil {
			return err
		}
	}
	// A salvaged store opens like an intact one, so persist its condition first. Even after a crash, the merge
	// must know that this copy may lack acknowledged writes.
	if err := s.journal.SetCondition(damage.condition); err != nil {
		return err
	}
	s.process.damage.Store(nil)
	return s.salvageWith(func(cfg disk.Config) (salvage.Report, error) {
		// The store of another cluster is set aside for the operator, so none of its records enters the merge.
		if damage.isForeign {
			if err := s.replaced.add(cfg); err != nil {
				return salvage.Report{}, err
			}
		}
		return disk.Salvage(cfg)
	})
}

// Rebuild replaces the open store with one that holds only its readable records.
func (s recoveringStore) Rebuild(ctx context.Context) (store.Engine, error) {
	if !s.hasStoreOnDisk() {
		return nil, errors.New("the store is corrupt, and only a disk store can be rebuilt")
	}
	if err := s.closeEngine(); err != nil {
		return nil, err
	}
	return s.retryWhileFull(ctx, func(ctx context.Context) error {
		if err := s.cluster.recovery.AwaitSpace(ctx); err != nil {
			return err
		}
		return s.salvageWith(disk.Rebuild)
	})
}

// retryWhileFull repeats open as long as it fails for lack of disk space, and returns the store.
func (s recoveringStore) retryWhileFull(ctx context.Context, open func(context.Context) error) (store.Engine, error) {
	for {
		if err := open(ctx); !salvage.IsOutOfSpace(err) {
			return s.store.engine, err
		}
		const neededSpace = "more" // The amount is unknown
		if err := s.cluster.recovery.PauseForSpace(ctx, neededSpace, spaceRetryDelay); err != nil {
			return nil, err
		}
	}
}

// salvageWith runs salvage on the files of the closed store, and opens the result.
func (s recoveringStore) salvageWith(repair func(disk.Config) (salvage.Report, error)) error {
	cfg, err := s.diskConfig(s.buckets)
	if err != nil {
		return err
	}
	s.process.setPhase("recovering: salvaging the readable records of the store")
	report, err := repair(cfg)
	if err != nil {
		return err
	}
	logSalvage(s.cfg.Log, cfg.Dir, report)
	return s.openEngine(s.buckets)
}

// measureSpace returns the disk usage that decides whether a copy of the store fits. It returns nil if
// the store is not on disk, or if the usage is unknown.
func (d *localData) measureSpace() *recovery.Space {
	if !d.hasStoreOnDisk() {
		return nil
	}
	usage, err := salvage.MeasureSpace(disk.Config{Dir: d.dir.StorePath()}.Files())
	if err != nil {
		d.cfg.Log.Info("cannot check the free space for a recovery", "err", err)
		return nil
	}
	return new(recovery.Space(usage))
}
