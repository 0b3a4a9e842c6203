package replica

import (
	"errors"
	"fmt"
	"iter"
	"math"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// This file holds the replica's part of a purge. Package sweep decides what to purge, and
// [register.State.ConfirmsPurge] is the rule for strong keys. See docs/decisions/deletes-and-expiration.md.

// CheckPurge returns whether this replica blocks the purge of another one's tombstone, and why. The state
// that it has checked may not be durable yet.
func (r *Local) CheckPurge(b kv.Bucket, t *sweep.Tombstone) sweep.BlockReason {
	l := &r.locks[t.Hash%NumKeyLocks]
	l.Lock() // A running accept may have passed an earlier minimum ballot
	f, err := r.engine.Head(b, t.Hash, t.Key)
	s := registerState(&f, r.DurableMinBallot(b))
	l.Unlock()
	switch {
	case errors.Is(err, store.ErrCorrupt):
		// Repair sees no difference if the minimum ballot is above the tombstone, so mark the key here.
		r.CheckRecord(b, t.Hash, t.Key)
	case err != nil:
	case s.ConfirmsPurge(t.Ballot):
		r.AnnouncePurge(t)
		return sweep.NotBlocked
	case s.Accepted != 0 && s.IsNewerThan(t.Epoch, t.Ballot):
		return sweep.BlockedByLaterRecord
	}
	return sweep.BlockedByStaleReplica
}

// WatchPurges sets the function that AnnouncePurge calls. It must precede the first sweep.
func (r *Local) WatchPurges(onPurge func(hash uint64)) { r.onPurge = onPurge }

// AnnouncePurge tells this node's coordinator that the replica agrees to purge a tombstone. The call must
// follow the read of the replica's state, and precede the purge on any replica.
// The coordinator needs this to resolve a write in doubt. A purge can remove the evidence that the write took
// effect.
func (r *Local) AnnouncePurge(t *sweep.Tombstone) {
	if r.onPurge != nil {
		r.onPurge(t.Hash)
	}
}

// PurgeRecords removes the records that have not changed since they were read. started is false if
// a snapshot or a bulk install prevents purges. The caller must not hold a key lock.
func (r *Local) PurgeRecords(b kv.Bucket, tombstones []sweep.Tombstone) (purged int, started bool, err error) {
	r.Trees.syncUsage() // The counters must know of the flush that has hidden a record
	t := &r.Trees.buckets[b]
	if !t.tryBeginPurge() {
		return 0, false, nil
	}
	requests := make([]store.PurgeRequest, len(tombstones))
	for i, g := range tombstones {
		requests[i] = store.PurgeRequest{Hash: g.Hash, Key: g.Key, Ballot: g.Ballot, Digest: g.Digest}
	}
	r.engine.PurgeAll(b, requests)
	for i := range requests {
		switch g, purgeErr := &tombstones[i], requests[i].Err; {
		case purgeErr == nil:
			l := &r.locks[g.Hash%NumKeyLocks]
			l.Lock() // The write of the purged record may not have updated the tree yet
			t.applyPurge(g)
			l.Unlock()
			purged++
		case !errors.Is(purgeErr, store.ErrConflict):
			err = purgeErr
		}
	}
	t.endPurge()
	r.counters.purged.Add(int64(purged))
	return purged, true, err
}

// PurgeConfirmed purges tombstones for which another replica has collected the confirmations of all
// replicas. It skips keys whose record is not that tombstone.
func (r *Local) PurgeConfirmed(b kv.Bucket, tombstones []sweep.Tombstone) error {
	var stored []sweep.Tombstone
	for _, g := range tombstones {
		f, err := r.engine.Head(b, g.Hash, g.Key)
		rec := &f.Record
		isThatTombstone := err == nil && rec.Tombstone && rec.Ballot == g.Ballot && f.CausalMetaLen == 0
		// A purge raises the minimum ballot to the record's promise. A very high one would leave no ballots for
		// new keys.
		if isThatTombstone && rec.Promise.Counter() <= sweep.MaxPurgedCounter {
			g.Epoch = rec.Epoch
			stored = append(stored, g)
		}
	}
	r.Sweeps.DelayPurge(b) // This node's sweeper need not repeat the other replica's work
	if _, _, err := r.PurgeRecords(b, stored); err != nil {
		return fmt.Errorf("purge tombstones of bucket %d: %w", b, err)
	}
	return nil
}

// TrimRecord removes the flushed parts of a record and those that the watermark makes obsolete. It
// reports whether the change was applied.
// It does not change a record of which no version would remain, because the sweeper purges such a record.
func (r *Local) TrimRecord(b kv.Bucket, hash uint64, key []byte, flush causal.Flush) bool {
	c := &Call{Bucket: b, Hash: hash, Key: key, Epoch: r.topology().Route(b).Epoch, Done: ignoreDone{}}
	c.Causal = &CausalArgs{Mutate: func(stored causal.Record) (causal.Record, bool) {
		watermark := r.engine.Watermark(b)
		stored, hadFlushed := stored.RemoveFlushed(flush, watermark.Max(r.PromisedWatermark(b)))
		remaining, changed := stored.Purge(watermark, flush)
		return remaining, (hadFlushed || changed) && len(remaining.Versions) > 0
	}}
	if isDone := r.Update(c); !isDone {
		return true // Applied, but not durable yet
	}
	// A failure counts as success on a node that is no longer a replica, because that node drops the whole bucket.
	return c.Status == OK || !r.isMember(r.topology().Route(b))
}

type ignoreDone struct{}

func (ignoreDone) OnCallDone(*Call) {}

// ScanForSweep yields all records of a bucket. It may omit the values of strong keys.
func (r *Local) ScanForSweep(b kv.Bucket) iter.Seq2[store.Entry, error] {
	isCausal := func(e *store.HeadEntry) bool { return e.CausalMetaLen > 0 }
	wholeBucket := []store.HashRange{{Last: math.MaxUint64}}
	return r.readRecords(b, ScanOptions{Purpose: ScanForSweep, Ranges: wholeBucket, NeedsValue: isCausal})
}
