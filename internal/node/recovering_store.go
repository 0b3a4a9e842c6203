package node

import (
	"context"
	"errors"
	"time"

	"unkai/internal/cluster/recovery"
	"unkai/internal/core/disaster"
	"unkai/internal/store"
	"unkai/internal/store/disk"
)

// spaceRetryDelay is the time between attempts to open or copy a store on a full disk.
const spaceRetryDelay = 10 * time.Second

// recoveringStore implements recovery.Store.
type recoveringStore struct {
	instance *instance
	buckets  int
}

func (s recoveringStore) Open(ctx context.Context) (store.Engine, error) {
	n := s.instance
	if n.hasLostMemory() {
		if err := n.journal.SetCondition(disaster.Empty); err != nil {
			return nil, err
		}
	}
	return s.retryWhileFull(ctx, s.openOrSalvage)
}

func (s recoveringStore) openOrSalvage(ctx context.Context) error {
	n := s.instance
	damage, err := n.tryOpenEngine(s.buckets)
	if damage == nil {
		return err
	}
	n.process.damage.Store(damage)
	switch {
	case n.journal.HasInventory():
		return n.recovery.AwaitNewRequest(ctx)
	case damage.needsCopy:
		if err := n.recovery.AwaitSpace(ctx); err != nil {
			return err
		}
	}
	if err := n.journal.SetCondition(damage.condition); err != nil {
		return err
	}
	n.process.damage.Store(nil)
	return s.salvageWith(func(cfg disk.Config) (disk.SalvageReport, error) {
		if damage.isForeign {
			if err := n.kept.add(cfg); err != nil {
				return disk.SalvageReport{}, err
			}
		}
		return disk.Salvage(cfg)
	})
}

func (s recoveringStore) Rebuild(ctx context.Context) (store.Engine, error) {
	n := s.instance
	if n.cfg.Store == StoreMemory || n.cfg.Engine != nil {
		return nil, errors.New("the store is corrupt, and only a disk store can be rebuilt")
	}
	if err := n.closeEngine(); err != nil {
		return nil, err
	}
	return s.retryWhileFull(ctx, func(ctx context.Context) error {
		if err := n.recovery.AwaitSpace(ctx); err != nil {
			return err
		}
		return s.salvageWith(disk.Rebuild)
	})
}

func (s recoveringStore) retryWhileFull(ctx context.Context, open func(context.Context) error) (store.Engine, error) {
	for {
		if err := open(ctx); !disk.IsOutOfSpace(err) {
			return s.instance.store.engine, err
		}
		if err := s.instance.recovery.PauseForSpace(ctx, "more", spaceRetryDelay); err != nil {
			return nil, err
		}
	}
}

func (s recoveringStore) salvageWith(salvage func(disk.Config) (disk.SalvageReport, error)) error {
	n := s.instance
	cfg, err := n.diskConfig(s.buckets)
	if err != nil {
		return err
	}
	n.process.setPhase("recovering: salvaging the readable records of the store")
	report, err := salvage(cfg)
	if err != nil {
		return err
	}
	n.logSalvage(cfg.Dir, report)
	return n.openEngine(s.buckets)
}

func (s recoveringStore) measureSpace() *recovery.Space {
	n := s.instance
	if n.cfg.Store == StoreMemory || n.cfg.Engine != nil {
		return nil
	}
	usage, err := disk.MeasureSpace(disk.Config{Dir: n.dir.StorePath()})
	if err != nil {
		n.cfg.Log.Info("cannot check the free space for a recovery", "err", err)
		return nil
	}
	return new(recovery.Space(usage))
}
