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
	*localData
	buckets int
}

func (s recoveringStore) Open(ctx context.Context) (store.Engine, error) {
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
		return s.cluster.recovery.AwaitNewRequest(ctx)
	case damage.needsCopy:
		if err := s.cluster.recovery.AwaitSpace(ctx); err != nil {
			return err
		}
	}
	if err := s.journal.SetCondition(damage.condition); err != nil {
		return err
	}
	s.process.damage.Store(nil)
	return s.salvageWith(func(cfg disk.Config) (disk.SalvageReport, error) {
		if damage.isForeign {
			if err := s.kept.add(cfg); err != nil {
				return disk.SalvageReport{}, err
			}
		}
		return disk.Salvage(cfg)
	})
}

func (s recoveringStore) Rebuild(ctx context.Context) (store.Engine, error) {
	if s.cfg.Store == StoreMemory || s.cfg.Engine != nil {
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

func (s recoveringStore) retryWhileFull(ctx context.Context, open func(context.Context) error) (store.Engine, error) {
	for {
		if err := open(ctx); !disk.IsOutOfSpace(err) {
			return s.store.engine, err
		}
		if err := s.cluster.recovery.PauseForSpace(ctx, "more", spaceRetryDelay); err != nil {
			return nil, err
		}
	}
}

func (s recoveringStore) salvageWith(salvage func(disk.Config) (disk.SalvageReport, error)) error {
	cfg, err := s.diskConfig(s.buckets)
	if err != nil {
		return err
	}
	s.process.setPhase("recovering: salvaging the readable records of the store")
	report, err := salvage(cfg)
	if err != nil {
		return err
	}
	s.logSalvage(cfg.Dir, report)
	return s.openEngine(s.buckets)
}

func (d *localData) measureSpace() *recovery.Space {
	if d.cfg.Store == StoreMemory || d.cfg.Engine != nil {
		return nil
	}
	usage, err := disk.MeasureSpace(disk.Config{Dir: d.dir.StorePath()})
	if err != nil {
		d.cfg.Log.Info("cannot check the free space for a recovery", "err", err)
		return nil
	}
	return new(recovery.Space(usage))
}
