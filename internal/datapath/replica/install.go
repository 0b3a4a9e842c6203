package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/purge"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// This file holds the methods that repair and migration use to copy records between replicas.

// Install stores a chosen record that this replica lacks. Ballot, Item, RecordEpoch, Fetched and
// Accessed describe the record, and Epoch is the bucket's epoch. Install completes like Accept, but
// also returns OK if the stored record is newer. c.Installed reports whether the record was written. If c.Causal is
// set, Install is a Merge, and c.Installed stays false.
//
// The result reports whether the call has completed. If it has not, c.Done is notified later.
//
// Install is equivalent to a delayed Accept. Never install a value that was not chosen: this
// replica may have told the proposer that it lacks the value, and the proposer may have concluded
// that no reader saw it.
func (r *Local) Install(c *Call) bool {
	if c.Causal != nil {
		c.Installed = false
		return r.Merge(c)
	}
	return r.retryOnConflict(c, (*Local).tryInstall)
}

func (r *Local) tryInstall(c *Call) bool {
	c.Installed = false
	l := r.lockKey(c)
	// admitChange checks the bucket's epoch. If the key is no longer strong, a replay succeeds without effect.
	if !r.admitChange(c, topology.Strong, true /* isReplay */) {
		l.Unlock()
		return true
	}
	f, err := r.engine.Head(c.Bucket, c.Hash, c.Key)
	// A corrupt record is replaceable in an epoch after that of its detection, which voids its lost promise.
	restore := err != nil && r.Corrupt.checkReplaceable(c, err)
	if err != nil && !restore {
		l.Unlock()
		return c.completeWith(Failed, fmt.Errorf("install: %w", err))
	}
	minBallot := r.engine.MinBallot(c.Bucket) // Read after the record, because a purge raises it first
	if restore {
		minBallot = 0 // Applies only to keys without a record
	}
	// A record that remains from when the key was always-writable counts as absent.
	stored := f
	if f.CausalMetaLen > 0 {
		stored = hideLeftover(&f)
	}
	rec, status := r.decideInstall(c, &stored, minBallot)
	if status != Pending {
		l.Unlock()
		c.Status = status
		if status == Rejected {
			return r.rejectBallot(c, c.HighestBallot)
		}
		return true
	}
	c.write = store.Write{Record: rec, ReplaceCorrupt: restore, Fetched: c.Fetched, LastAccess: c.Accessed}
	return r.writeAndUnlock(c, l, &f)
}

// decideInstall decides whether the record in c replaces the stored record f. It returns the record
// to write and Pending, or OK or Rejected if there is nothing to write.
func (r *Local) decideInstall(c *Call, f *store.ReadResult, minBallot kv.Ballot) (store.Record, Status) {
	if r.topology().IsFlushed(c.Key, c.RecordEpoch) || !needsInstall(c, f, minBallot) {
		return store.Record{}, OK
	}
	old := registerState(f, minBallot)
	s, ok := old.Accept(c.Ballot, 0 /* next */)
	if !ok {
		c.HighestBallot = old.Promised
		return store.Record{}, Rejected
	}
	c.HighestBallot = s.Promised
	c.Installed = true
	return store.Record{
		Ballot: s.Accepted, Promise: s.Promised, Epoch: c.RecordEpoch, Tombstone: !c.Item.Exists(), Item: c.Item,
	}, Pending
}

// needsInstall reports whether the replica lacks the record in c. If the key has no record, a
// tombstone at or below minBallot is treated as already purged.
func needsInstall(c *Call, f *store.ReadResult, minBallot kv.Ballot) bool {
	if f.Record.Ballot == 0 {
		return c.Item.Exists() || c.Ballot > minBallot
	}
	return register.State{Accepted: c.Ballot, Epoch: c.RecordEpoch}.IsNewerThan(f.Record.Epoch, f.Record.Ballot)
}

// Get returns a key's record and appends its value to dst. It does not record an access. The record
// may not be durable yet.
func (r *Local) Get(b kv.Bucket, hash uint64, key, dst []byte) (store.ReadResult, []byte, error) {
	f, dst, err := r.engine.Get(b, hash, key, dst, store.NoAccess)
	if err != nil {
		return f, dst, fmt.Errorf("read %q: %w", key, err)
	}
	return f, dst, nil
}

// Sync waits until all writes applied so far are fsynced, whatever the sync policy. A replica calls it before
// it reports state on whose account another node purges a tombstone or drops a bucket.
func (r *Local) Sync() error { return r.StartSync()() }

// SyncContext is like Sync, but stops waiting when ctx ends.
func (r *Local) SyncContext(ctx context.Context) error {
	done := make(store.Result, 1)
	r.engine.Barrier(&store.Write{ForceSync: true, Callback: done})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// StartSync starts a Sync and returns a function that waits for it.
func (r *Local) StartSync() (wait func() error) {
	return r.startBarrier(&store.Write{ForceSync: true})
}

// AwaitWrites waits until all writes applied so far are as durable as the sync policy makes a client's write.
func (r *Local) AwaitWrites() error { return r.startBarrier(new(store.Write))() }

func (r *Local) startBarrier(w *store.Write) (wait func() error) {
	done := make(store.Result, 1)
	w.Callback = done
	r.engine.Barrier(w)
	return func() error {
		if err := <-done; err != nil {
			return fmt.Errorf("sync the store: %w", err)
		}
		return nil
	}
}

// DurableMinBallot returns the ballot up to which the bucket's keys without a record are durably
// known to be purged.
func (r *Local) DurableMinBallot(b kv.Bucket) kv.Ballot {
	t := &r.Trees.buckets[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.activePurges > 0 {
		return 0 // The engine's value may not be durable yet
	}
	return r.engine.MinBallot(b)
}

// MinBallot is like DurableMinBallot, but may return a higher ballot that is not durable yet.
func (r *Local) MinBallot(b kv.Bucket) kv.Ballot { return r.engine.MinBallot(b) }

// Bounds returns the bucket's bounds. The minimum ballot may not be durable yet.
func (r *Local) Bounds(b kv.Bucket) purge.Bounds { return store.ReadBounds(r.engine, b) }

// RaiseBounds merges another replica's bounds into those of a bucket, and fsyncs them.
func (r *Local) RaiseBounds(b kv.Bucket, bounds purge.Bounds) error {
	if bounds.MinBallot != 0 {
		if err := r.RaiseMinBallot(b, bounds.MinBallot); err != nil {
			return err
		}
	}
	return r.SetWatermark(b, bounds.Watermark)
}

// RaiseMinBallot adopts another replica's minimum ballot for a bucket, as if this replica had done
// the same purges. Too high a value is safe: keys without a record just need higher ballots.
func (r *Local) RaiseMinBallot(b kv.Bucket, ballot kv.Ballot) error {
	if r.dropping[b].Load() {
		return errDropping
	}
	if r.DurableMinBallot(b) >= ballot {
		return r.Sync() // Under a weak sync policy, the purge that has raised it may not be fsynced
	}
	if err := r.engine.RaiseMinBallot(b, ballot); err != nil {
		return fmt.Errorf("raise the bucket's minimum ballot: %w", err)
	}
	return nil
}

// ScanSubtrees calls yield for each record below the given nodes of a bucket's Merkle tree, until
// yield returns false. It skips corrupt records. The entry is valid only during the call and may
// not be durable yet.
func (r *Local) ScanSubtrees(
	b kv.Bucket, level int, nodes map[uint32]struct{}, yield func(*store.Entry) bool,
) error {
	ranges := make([]store.HashRange, 0, len(nodes))
	for _, n := range slices.Sorted(maps.Keys(nodes)) {
		first, last := merkle.HashRange(uint64(b), r.Trees.bucketBits(), level, n)
		ranges = append(ranges, store.HashRange{First: first, Last: last})
	}
	listed := int64(0)
	defer func() { r.Trees.buckets[b].countListed(listed) }()
	scanOpts := ScanOptions{Purpose: ScanForRepair, Ranges: ranges, OnCorrupt: SkipCorrupt}
	return r.Scan(b, scanOpts, func(e *store.Entry, _ bool) bool {
		listed++
		return yield(e)
	})
}

// ScanBucket calls yield for each accepted, unflushed record of a bucket, until yield returns
// false. The entry is valid only during the call. A corrupt record is an error.
//
// A complete scan raises the bucket's minimum ballot to cover the flushed records, as if they had
// been purged. The recipient of the records must not conclude that those keys never existed.
func (r *Local) ScanBucket(b kv.Bucket, yield func(*store.Entry) bool) error {
	top, maxFlushed := r.topology(), kv.Ballot(0)
	isComplete := true
	err := r.Scan(b, ScanOptions{Purpose: ScanForMigration}, func(e *store.Entry, _ bool) bool {
		if !sweep.IsFlushed(top, e.Key, &e.Record) {
			isComplete = yield(e)
		} else if len(e.Record.CausalMeta) == 0 && e.Record.Promise.Counter() <= sweep.MaxPurgedCounter {
			// As in a purge, a promise above MaxPurgedCounter is left out, because such a high minimum ballot would
			// leave too few ballots for new keys.
			maxFlushed = max(maxFlushed, e.Record.Promise)
		}
		return isComplete
	})
	if err != nil || !isComplete || maxFlushed <= r.MinBallot(b) {
		return err
	}
	return r.RaiseMinBallot(b, maxFlushed)
}
