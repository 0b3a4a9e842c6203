package node

import (
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// checkpoint is the state that a graceful shutdown saves, so that the next start need not scan the
// store. Any problem with it only costs that scan.
type checkpoint struct {
	replica []byte // Merkle trees and usage counters
	indexes []byte // Keys that may have stale index entries
}

// saveCheckpoint stops all writes to the store and saves a checkpoint, if the engine supports that.
func (n *instance) saveCheckpoint(p *components) {
	engine, ok := p.Engine.(store.Checkpointer)
	if !ok || n.process.Err() != nil {
		return
	}
	data := wire.AppendBytes(nil, p.Replica.Checkpoint())
	data = wire.AppendBytes(data, p.Indexes.Checkpoint())
	if err := engine.SaveCheckpoint(data); err != nil {
		n.cfg.Log.Warn("failed to save the checkpoint; the next start scans the store in the background", "err", err)
	}
}

// takeCheckpoint returns the engine's checkpoint, which is empty if there is no valid one.
func (n *instance) takeCheckpoint(e store.Engine) checkpoint {
	engine, ok := e.(store.Checkpointer)
	if !ok {
		return checkpoint{}
	}
	data, err := engine.TakeCheckpoint()
	if err != nil {
		n.logUnusableCheckpoint(err)
	}
	if data == nil {
		return checkpoint{}
	}
	in := wire.NewReader(data)
	c := checkpoint{replica: in.Bytes(), indexes: in.Bytes()}
	if err := in.Finish(); err != nil {
		n.logUnusableCheckpoint(err)
		return checkpoint{}
	}
	return c
}

// restoreTrees sets up the replica's Merkle trees and usage counters, if that needs no scan.
func (n *instance) restoreTrees(p *components, s *nodeStore) {
	switch {
	case s.checkpoint.replica != nil:
		if err := p.Replica.Trees.RestoreCheckpoint(s.checkpoint.replica); err != nil {
			n.logUnusableCheckpoint(err)
		}
	case n.cfg.Store == StoreDisk && (n.dir.IsNew() || s.discarded):
		p.Replica.Trees.InitTreesIfEmpty()
	}
}

func (n *instance) logUnusableCheckpoint(err error) {
	n.cfg.Log.Info("ignoring the checkpoint of an earlier shutdown", "err", err)
}
