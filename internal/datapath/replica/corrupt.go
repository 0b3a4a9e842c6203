package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// CorruptSet tracks the keys whose records are corrupt, so that the replica has lost what it
// promised and accepted for them. A strong key cannot be restored until its bucket is in a later epoch
// than the one in which the corruption was detected. No lost promise belongs to the later epoch,
// and the replica makes no promise in between. A value accepted in that epoch can therefore replace
// the corrupt record. An always-writable key has no promises, and an Update can replace its record at once
// (CausalArgs.ReplaceCorrupt). See docs/decisions/recovery.md.
//
// Invariant: while a key is recorded with the epoch e, this replica has promised and accepted nothing for it in a
// later epoch. Prepares and reads of the key fail until it is restored. Nothing can then depend on the lost state:
//
//   - A proposal up to e that this replica has promised is rejected by the replicas in the new epoch. If it is
//     still in flight, it reaches each of them before their new promise and is reported with it, or is rejected.
//   - A value that this replica and W-1 others have accepted is found by the next round, which asks N-W+1 of the
//     N-1 others.
//   - A blind write belongs to the new epoch, so it follows everything that was chosen earlier.
//   - A value that repair copies here is on W others in the new epoch. A later value that was chosen with this
//     replica would be on W-1 others, and the two sets would overlap.
//   - A value that is chosen in the new epoch before the restore did not need this replica, which has only missed a
//     write.
//   - If the record was a tombstone that the others have purged, no replica holds anything older
//     (ReplaceWithEmpty).
//
// With N=3 and W=2, the promises would be safe without a new epoch. With N=W, this replica alone is a prepare
// quorum.
//
// repair.Restorer requests a new epoch for the buckets in this set, and then restores their keys.
type CorruptSet struct {
	mu sync.Mutex // Guards full, detectedAt and the changes of count
	// The keys in detectedAt. It lets callers skip mu when no key is corrupt.
	count      atomic.Int64
	full       bool                              // A key was not tracked, because count had reached maxCorrupt
	detectedAt map[kv.Bucket]map[string]kv.Epoch // By bucket and key: the bucket's epoch at the detection
	restored   atomic.Int64
}

// maxCorrupt limits the number of tracked keys. Repair finds the others once these are restored.
const maxCorrupt = 64 << 10

// CorruptKey is a key whose record is corrupt.
type CorruptKey struct {
	Bucket kv.Bucket
	Key    string
	Epoch  kv.Epoch // The bucket's epoch when the corruption was detected
}

// markKey records that a key is corrupt. The caller must hold the key lock.
func (set *CorruptSet) markKey(b kv.Bucket, key []byte, e kv.Epoch) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if _, ok := set.detectedAt[b][string(key)]; ok {
		return // Keep the first epoch: the replica has made no promise since
	}
	if set.count.Load() == maxCorrupt {
		set.full = true
		return
	}
	if set.detectedAt[b] == nil {
		if set.detectedAt == nil {
			set.detectedAt = map[kv.Bucket]map[string]kv.Epoch{}
		}
		set.detectedAt[b] = map[string]kv.Epoch{}
	}
	set.detectedAt[b][string(key)] = e
	set.count.Add(1)
}

func (set *CorruptSet) hasKey(b kv.Bucket, key []byte) bool {
	set.mu.Lock()
	defer set.mu.Unlock()
	_, ok := set.detectedAt[b][string(key)]
	return ok
}

// markScanned marks the corrupt keys that a scan has found. It checks each record again, because the
// scan read a snapshot.
func (r *Local) markScanned(b kv.Bucket, suspects []hashedKey) {
	space := r.topology().Space()
	for _, s := range suspects {
		if space.Hash(s.key) == s.hash && !r.Corrupt.hasKey(b, s.key) && !r.Corrupt.IsFull() {
			r.CheckRecord(b, s.hash, s.key)
		}
	}
}

// markBucketCorrupt records corruption whose keys are unknown, until the next rebuild of the tree.
func (r *Local) markBucketCorrupt(b kv.Bucket) {
	t := &r.Trees.buckets[b]
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.skippedCorrupt {
		t.invalidateLocked()
		t.skippedCorrupt = true
	}
}

// CorruptBuckets returns this node's buckets that have unreadable records, in ascending order. While
// the store lacks files, that includes the buckets that have not been scanned yet.
func (r *Local) CorruptBuckets() (out []kv.Bucket) {
	stats, top := r.engine.Stats(), r.topology()
	if stats.Corrupt == 0 && stats.MissingFiles == 0 && r.Corrupt.Count() == 0 {
		return nil
	}
	for i := range r.Trees.buckets {
		b, t := kv.Bucket(i), &r.Trees.buckets[i]
		t.mu.Lock()
		isCorrupt := t.skippedCorrupt || (stats.MissingFiles > 0 && !t.built)
		t.mu.Unlock()
		r.Corrupt.mu.Lock()
		isCorrupt = isCorrupt || len(r.Corrupt.detectedAt[b]) > 0
		r.Corrupt.mu.Unlock()
		if isCorrupt && r.isMember(top.Route(b)) {
			out = append(out, b)
		}
	}
	return out
}

// clearKey records that a key is readable. The caller must hold the key lock, so that a new
// promise is not mistaken for one that predates the corruption.
func (set *CorruptSet) clearKey(b kv.Bucket, key []byte) {
	if set.count.Load() == 0 {
		return
	}
	set.mu.Lock()
	defer set.mu.Unlock()
	if _, ok := set.detectedAt[b][string(key)]; !ok {
		return
	}
	delete(set.detectedAt[b], string(key))
	if len(set.detectedAt[b]) == 0 {
		delete(set.detectedAt, b)
	}
	set.count.Add(-1)
	set.full = false
}

// checkReplaceable reports whether err indicates a corrupt record that c may replace. It also marks
// a newly detected key as corrupt. The caller must hold the key lock and have admitted c.
func (set *CorruptSet) checkReplaceable(c *Call, err error) bool {
	if !errors.Is(err, store.ErrCorrupt) {
		return false
	}
	set.mu.Lock()
	epoch, ok := set.detectedAt[c.Bucket][string(c.Key)]
	set.mu.Unlock()
	if !ok {
		set.markKey(c.Bucket, c.Key, c.Epoch)
	}
	return ok && epoch < c.Epoch
}

// Keys returns the known corrupt keys, sorted by bucket and key.
func (set *CorruptSet) Keys() []CorruptKey {
	set.mu.Lock()
	var out []CorruptKey
	for b, keys := range set.detectedAt {
		for key, e := range keys {
			out = append(out, CorruptKey{b, key, e})
		}
	}
	set.mu.Unlock()
	slices.SortFunc(out, func(a, b CorruptKey) int {
		return cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Key, b.Key))
	})
	return out
}

// IsFull reports whether more keys are corrupt than can be tracked at once.
func (set *CorruptSet) IsFull() bool {
	set.mu.Lock()
	defer set.mu.Unlock()
	return set.full
}

// Count returns the number of known corrupt keys.
func (set *CorruptSet) Count() int64 { return set.count.Load() }

// RestoredCount returns the number of corrupt records that have been replaced.
func (set *CorruptSet) RestoredCount() int64 { return set.restored.Load() }

// markRestored records that a corrupt record was replaced. It invalidates the Merkle tree, because
// the old record's digest is unknown. The caller must hold the key lock.
func (r *Local) markRestored(c *Call) {
	r.Corrupt.clearKey(c.Bucket, c.Key)
	r.Corrupt.restored.Add(1)
	t := &r.Trees.buckets[c.Bucket]
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.omitted, c.Hash) // The key's next write must not abort the rebuild
	t.invalidateLocked()
}

func (set *CorruptSet) clearBucket(b kv.Bucket) {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.count.Add(-int64(len(set.detectedAt[b])))
	delete(set.detectedAt, b)
	set.full = set.full && set.count.Load() == maxCorrupt
}

// CheckRecord reads a key's record and marks the key as corrupt or readable.
func (r *Local) CheckRecord(b kv.Bucket, hash uint64, key []byte) {
	c := Call{Bucket: b, Hash: hash, Key: key, Epoch: r.topology().Route(b).Epoch}
	l := r.lockKey(&c)
	defer l.Unlock()
	if !r.admitCall(r.topology(), &c) {
		return
	}
	// Use Get, not Head, to verify the value too.
	if _, _, err := r.engine.Get(b, hash, key, nil, store.NoAccess); errors.Is(err, store.ErrCorrupt) {
		r.Corrupt.markKey(b, key, c.Epoch)
	} else if err == nil {
		r.Corrupt.clearKey(b, key)
	}
}

// ReplaceWithEmpty replaces a corrupt record with an empty one, which the sweeper later purges. The
// caller must have replicated the key in epoch, which must be later than the epoch of detection. For
// a strong key, that is a round that found no value or stored the value on a quorum.
// ReplaceWithEmpty does nothing if the key is no longer corrupt.
//
// The new record keeps the ballot promised to that round, which exceeds every ballot that the other
// replicas have purged. The corrupt record may have been a tombstone that they purged. Without the
// ballot, a round that resolves the outcome of an earlier proposal would conclude from this replica
// that no value ever existed.
func (r *Local) ReplaceWithEmpty(corrupt CorruptKey, hash uint64, epoch kv.Epoch, promised kv.Ballot) error {
	// If a replica has no value, such a round looks at its minimum ballot and not at the record's promise. The minimum
	// ballot must therefore rise too, unless it would be too high to leave ballots for new keys.
	if promised != 0 && promised.Counter() <= sweep.MaxPurgedCounter {
		if err := r.RaiseMinBallot(corrupt.Bucket, promised); err != nil {
			return err
		}
	}
	c := Call{Bucket: corrupt.Bucket, Hash: hash, Key: []byte(corrupt.Key), Epoch: epoch}
	l := r.lockKey(&c)
	if !r.admitCall(r.topology(), &c) {
		l.Unlock()
		return nil // The epoch changed, so the caller must repeat the round
	}
	_, _, err := r.engine.Get(corrupt.Bucket, hash, c.Key, nil, store.NoAccess) // Head misses a corrupt value
	if err == nil || !r.Corrupt.checkReplaceable(&c, err) {
		if err == nil {
			r.Corrupt.clearKey(corrupt.Bucket, c.Key)
		}
		l.Unlock()
		return err
	}
	done := make(store.Result, 1)
	// The promise is at least 1, because a record with neither a ballot nor a promise is no record.
	write := store.Write{
		Bucket: corrupt.Bucket, Hash: hash, Key: c.Key, ReplaceCorrupt: true, Callback: done,
		Record: store.Record{Promise: max(r.engine.MinBallot(corrupt.Bucket), promised, 1)},
	}
	r.engine.Write(&write)
	completed := true
	select {
	case err = <-done:
	default:
		completed = false // Applied, but not durable yet
		err = nil
	}
	if err == nil {
		r.markRestored(&c)
	}
	l.Unlock()
	if !completed {
		err = <-done
	}
	if err != nil {
		return fmt.Errorf("replace %q: %w", corrupt.Key, err)
	}
	r.Sweeps.AddRecord(corrupt.Bucket, write.Key, &write.Record)
	return nil
}
