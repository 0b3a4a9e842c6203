package node

import (
	"context"
	"errors"
	"log/slog"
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
	opener      engineOpener
	buckets     int                   // The number of buckets in the recovered cluster
	journal     *recovery.Journal     // Persists the condition in which the store was found
	participant *recovery.Participant // Reports to the operator why the recovery cannot continue

	// setAside moves the files of another cluster's store out of the way.
	setAside func(disk.Config) error
	// setDamage and setPhase update the node's status.
	setDamage func(*storeDamage)
	setPhase  func(string)
	log       *slog.Logger
}

// engineOpener opens and closes the node's store. localData implements it.
type engineOpener interface {
	// hasLostMemory reports whether the node has restarted without the records of its memory store.
	hasLostMemory() bool
	// hasStoreOnDisk reports whether the store's files are in the data directory.
	hasStoreOnDisk() bool
	diskConfig(buckets int) (disk.Config, error)
	openEngine(buckets int) error
	// tryOpenEngine is like openEngine, but returns damage as a result and not as an error.
	tryOpenEngine(buckets int) (*storeDamage, error)
	// currentEngine returns nil unless the store is open.
	currentEngine() store.Engine
	closeEngine() error
}

func (d *localData) newRecoveringStore(buckets int) recoveringStore {
	return recoveringStore{
		opener:      d,
		buckets:     buckets,
		journal:     d.journal,
		participant: d.cluster.recovery,
		setAside:    d.replaced.add,
		setDamage:   d.process.damage.Store,
		setPhase:    d.process.setPhase,
		log:         d.cfg.Log,
	}
}

// Open opens the store, and salvages it if it is damaged.
func (s recoveringStore) Open(ctx context.Context) (store.Engine, error) {
	if s.opener.hasLostMemory() {
		if err := s.journal.SetCondition(disaster.Empty); err != nil {
			return nil, err
		}
	}
	return s.retryWhileFull(ctx, s.openOrSalvage)
}

func (s recoveringStore) openOrSalvage(ctx context.Context) error {
	damage, err := s.opener.tryOpenEngine(s.buckets)
	if damage == nil {
		return err
	}
	s.setDamage(damage)
	switch {
	case s.journal.HasInventory():
		// The node has already described its records to the others, which may rely on them. A salvage
		// could drop some, so the operator must start the recovery again.
		return s.participant.AwaitNewRequest(ctx)
	case damage.needsCopy:
		if err := s.participant.AwaitSpace(ctx); err != nil {
			return err
		}
	}
	// A salvaged store opens like an intact one, so persist its condition first. Even after a crash, the merge
	// must know that this copy may lack acknowledged writes.
	if err := s.journal.SetCondition(damage.condition); err != nil {
		return err
	}
	s.setDamage(nil)
	return s.salvageWith(func(cfg disk.Config) (salvage.Report, error) {
		if damage.isForeign {
			if err := s.setAside(cfg); err != nil {
				return salvage.Report{}, err
			}
		}
		return disk.Salvage(cfg)
	})
}

// Rebuild replaces the open store with one that holds only its readable records.
func (s recoveringStore) Rebuild(ctx context.Context) (store.Engine, error) {
	if !s.opener.hasStoreOnDisk() {
		return nil, errors.New("the store is corrupt, and only a disk store can be rebuilt")
	}
	if err := s.opener.closeEngine(); err != nil {
		return nil, err
	}
	return s.retryWhileFull(ctx, func(ctx context.Context) error {
		if err := s.participant.AwaitSpace(ctx); err != nil {
			return err
		}
		return s.salvageWith(disk.Rebuild)
	})
}

// retryWhileFull repeats open as long as it fails for lack of disk space, and returns the store.
func (s recoveringStore) retryWhileFull(ctx context.Context, open func(context.Context) error) (store.Engine, error) {
	for {
		if err := open(ctx); !salvage.IsOutOfSpace(err) {
			return s.opener.currentEngine(), err
		}
		const neededSpace = "more" // The amount is unknown
		if err := s.participant.PauseForSpace(ctx, neededSpace, spaceRetryDelay); err != nil {
			return nil, err
		}
	}
}

// salvageWith runs salvage on the files of the closed store, and opens the result.
func (s recoveringStore) salvageWith(repair func(disk.Config) (salvage.Report, error)) error {
	cfg, err := s.opener.diskConfig(s.buckets)
	if err != nil {
		return err
	}
	s.setPhase("recovering: salvaging the readable records of the store")
	report, err := repair(cfg)
	if err != nil {
		return err
	}
	logSalvage(s.log, cfg.Dir, report)
	return s.opener.openEngine(s.buckets)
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
