package node

import (
	"context"
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/datadir"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/store/memory"
)

// openedStore is the result of openStore.
type openedStore struct {
	engine     store.Engine
	checkpoint checkpoint // Empty unless the store is unchanged since a graceful shutdown
	discarded  bool       // The records of an earlier incarnation were dropped
}

// The useful range of Storage.MaxStoreFiles.
const (
	MinStoreFiles = disk.MinOpenFiles
	MaxStoreFiles = disk.MaxOpenFiles
)

// openStore opens the store. If the store has lost data, the node rejoins as a new incarnation.
func (n *instance) openStore(ctx context.Context) (*openedStore, error) {
	if n.cfg.Store == StoreMemory && !n.dir.IsNew() && !n.members.IsStale() { // A restart loses a memory store's Paxos promises
		if err := n.members.Rejoin(ctx); err != nil {
			return nil, err
		}
	}
	engine, err := n.openEngine()
	if err != nil {
		return nil, fmt.Errorf("open the store: %w", err)
	}
	s := &openedStore{engine: engine, checkpoint: n.takeCheckpoint(engine)}
	if e, ok := engine.(*disk.Engine); ok && n.cfg.Engine == nil {
		if err := n.checkGeneration(ctx, s, e); err != nil {
			return nil, fmt.Errorf("open the store: %w", errors.Join(err, engine.Close()))
		}
	}
	if n.members.IsStale() {
		if err = n.discardData(s); err == nil {
			err = n.members.AnnounceAddress()
		}
	}
	if err != nil {
		return nil, errors.Join(err, engine.Close())
	}
	return s, nil
}

func (n *instance) openEngine() (store.Engine, error) {
	buckets := n.members.Topology().Buckets
	switch {
	case n.cfg.Engine != nil:
		return n.cfg.Engine, nil
	case n.cfg.Store == StoreMemory:
		return memory.Open(memory.Config{Buckets: buckets, LimitBytes: n.cfg.MemoryBytes, Now: n.cfg.Now})
	}
	policy, err := disk.ParseSyncPolicy(n.cfg.Sync)
	if err != nil {
		return nil, err
	}
	engine, err := disk.Open(disk.Config{
		Dir: n.dir.StorePath(), Buckets: buckets, Sync: policy,
		CacheBytes: n.cfg.CacheBytes, MemTableBytes: n.cfg.MemTableBytes, Log: n.cfg.Log, OnFailure: n.process.Fail, Now: n.cfg.Now,
		MaxOpenFiles: n.cfg.MaxStoreFiles, SeparateValues: n.dir.AllowsBlobFiles,
	})
	if err != nil {
		return nil, err
	}
	return engine, nil
}

// checkGeneration detects a lost or outdated store by comparing its generation with the one in the
// data directory. It then advances the generation in both places.
func (n *instance) checkGeneration(ctx context.Context, s *openedStore, engine *disk.Engine) error {
	file := n.dir.GenerationFile()
	last, err := file.Load()
	if err != nil {
		return err
	}
	if engine.Generation() != last {
		s.checkpoint = checkpoint{} // A later run may have changed the store and lost its generation
	}
	if engine.Generation() < last && !n.members.IsStale() {
		switch alone := len(n.members.Topology().Nodes) == 1; {
		case !engine.IsNew() && n.cfg.Sync != disk.SyncAlways.String():
			// A power failure lost unsynced writes, possibly on every node. The sync policy allows
			// that. If all nodes rejoined empty, they would lose the remaining data too.
			n.cfg.Log.Warn("the store lost unsynced writes in a power failure or OS crash", "sync", n.cfg.Sync,
				"hint", "use --sync always to prevent this")
		case alone:
			return fmt.Errorf("%s is empty or older than the rest of %s: mount or restore the right store, or start empty with a different --data directory", n.dir.StorePath(), n.cfg.DataDir)
		default:
			n.cfg.Log.Warn("the store is empty or an older copy: this node rejoins empty and copies its data from the other nodes", "data", n.cfg.DataDir)
			if err := n.members.Rejoin(ctx); err != nil {
				return err
			}
			if err := n.discardData(s); err != nil {
				return err
			}
		}
	}
	return file.Set(engine, max(engine.Generation(), last)+1)
}

// discardData drops all buckets, which belong to an earlier incarnation.
func (n *instance) discardData(s *openedStore) error {
	s.checkpoint, s.discarded = checkpoint{}, true
	for b := range n.members.Topology().Buckets {
		if err := s.engine.DropBucket(unkai.Bucket(b)); err != nil {
			return fmt.Errorf("drop this node's stale data: %w", err)
		}
	}
	return nil
}

// advanceGeneration increments the store's generation, so that earlier copies of the store can be
// detected.
func (n *instance) advanceGeneration() error {
	if e, ok := n.components.Load().Engine.(datadir.GenerationStore); ok {
		return n.dir.GenerationFile().Set(e, e.Generation()+1)
	}
	return nil
}
