package node

import (
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// checkpoint is the state that a graceful shutdown saves, so that the next start need not scan the
// store. Any problem with it only costs that scan.
// It is not a copy of the data, and it is valid only while the store is unchanged (store.Checkpointer).
type checkpoint struct {
	replica []byte // Merkle trees and usage counters
	indexes []byte // Keys that may have stale index entries
}

// saveCheckpoint stops all writes to the store and saves a checkpoint, if the engine supports that.
func (d *localData) saveCheckpoint(p *components) {
	engine, ok := p.Engine.(store.Checkpointer)
	if !ok || d.process.Err() != nil {
		return
	}
	data := wire.AppendBytes(nil, p.Replica.Checkpoint())
	data = wire.AppendBytes(data, p.Indexes.Checkpoint())
	if err := engine.SaveCheckpoint(data); err != nil {
		d.cfg.Log.Warn("failed to save the checkpoint; the next start scans the store in the background", "err", err)
	}
}

// takeCheckpoint returns the engine's checkpoint, which is empty if there is no valid one.
func (d *localData) takeCheckpoint(e store.Engine) checkpoint {
	engine, ok := e.(store.Checkpointer)
	if !ok {
		return checkpoint{}
	}
	data, err := engine.TakeCheckpoint()
	if err != nil {
		d.logUnusableCheckpoint(err)
	}
	if data == nil {
		return checkpoint{}
	}
	in := wire.NewReader(data)
	c := checkpoint{replica: in.Bytes(), indexes: in.Bytes()}
	if err := in.Finish(); err != nil {
		d.logUnusableCheckpoint(err)
		return checkpoint{}
	}
	return c
}

// restoreTrees sets up the replica's Merkle trees and usage counters, if that needs no scan.
func (d *localData) restoreTrees(p *components) {
	switch {
	case d.store.checkpoint.replica != nil:
		if err := p.Replica.Trees.RestoreCheckpoint(d.store.checkpoint.replica); err != nil {
			d.logUnusableCheckpoint(err)
		}
	case d.cfg.Store == StoreDisk && (d.dir.IsNew() || d.store.discarded):
		// A new or replaced store has no checkpoint, but it has no records to scan either.
		p.Replica.Trees.InitTreesIfEmpty()
	}
}

func (d *localData) logUnusableCheckpoint(err error) {
	d.cfg.Log.Info("ignoring the checkpoint of an earlier shutdown", "err", err)
}
