package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// Sweeper garbage-collects records. It turns expired items into tombstones. It purges tombstones
// that all replicas cover, flushed records, and records that hold only a promise. It scans only
// buckets that are due, and sleeps nine times as long as it works.
type Sweeper struct {
	Replica *Local
	// Expire reads the given non-empty keys through the coordinator, which replaces expired items
	// with tombstones.
	Expire func(keys [][]byte)
	// ShouldExpire reports whether this node is responsible for expiring a bucket's items. Nil
	// means true.
	ShouldExpire func(unkai.Bucket) bool
	// CheckPurge returns, for each tombstone, what blocks its purge, or NotBlocked if all other
	// replicas cover it. See docs/decisions/deletes-and-expiration.md.
	CheckPurge func(ctx context.Context, b unkai.Bucket, tombstones []Tombstone) []PurgeBlocker
	// Alive reports whether a node appears to be up. Nil means true.
	Alive func(unkai.NodeID) bool
	// Now returns the time in Unix milliseconds.
	Now func() int64
	// OnError is called when the sweep of a bucket fails. The sweep is retried.
	OnError func(unkai.Bucket, error)

	blocked blockedByBucket
}

const (
	// These bound the time between sweeps of a due bucket. It doubles while purges stay blocked,
	// for example by an unreachable replica.
	minSweepBackoff = 10 * time.Second
	maxSweepBackoff = 80 * time.Second

	sweepPollInterval   = time.Second
	sweepIdleFactor     = 9   // Sleep time relative to work time
	expireBatch         = 64  // Keys per call of Expire
	sweepBatch          = 256 // Records per purge batch
	maxConcurrentPurges = 64  // Concurrent purges share fsyncs
)

// scheduleSweep makes a bucket due when the newly written rec needs a sweep.
func (r *Local) scheduleSweep(b unkai.Bucket, rec *store.Record) {
	due := sweepDueTime(rec)
	if r.topology().IsFlushed(rec.Epoch) { // The sender has not swept since the flush
		due = 1
	}
	if due != 0 {
		lowerDueTime(&r.sweepDue[b], due)
	}
}

// sweepDueTime returns when rec needs a sweep, in Unix milliseconds: 1 for now, 0 for never.
func sweepDueTime(rec *store.Record) int64 {
	if rec.Tombstone || rec.Ballot == 0 || causal.NeedsSweep(rec.CausalMeta) {
		return 1
	}
	return rec.Item.Expiry
}

// dueUnknown is the due time of a bucket that has not been scanned since startup.
const dueUnknown = math.MinInt64

// lowerDueTime lowers v to at most to. A v of 0 means never.
func lowerDueTime(v *atomic.Int64, to int64) {
	for {
		old := v.Load()
		if old != 0 && old <= to || v.CompareAndSwap(old, to) {
			return
		}
	}
}

// OnTopologyChange makes every bucket due after a flush or a consistency mode change, which leave
// invisible records behind. Other changes trigger no sweep, because a sweep reads all records.
func (r *Local) OnTopologyChange(top *topology.Topology) {
	if e := uint32(max(top.FlushEpoch, top.ModeEpoch)); r.sweepAllEpoch.Swap(e) == e {
		return
	}
	for b := range r.sweepDue {
		r.sweepDue[b].Store(1)
	}
}

// Run sweeps until ctx is done.
func (s *Sweeper) Run(ctx context.Context) {
	lastSweep := make([]time.Time, len(s.Replica.sweepDue))
	backoff := make([]time.Duration, len(lastSweep))
	for range wait.Ticks(ctx.Done(), sweepPollInterval) {
		for b := range s.Replica.sweepDue {
			due, start := s.Replica.sweepDue[b].Load(), time.Now()
			elapsed := start.Sub(lastSweep[b])
			if due == 0 || due > s.Now() || elapsed < backoff[b] && (elapsed < minSweepBackoff || !s.hasClearedBlocker(unkai.Bucket(b))) {
				continue
			}
			stalled, err := s.sweepBucket(ctx, unkai.Bucket(b))
			if err != nil && ctx.Err() == nil {
				s.OnError(unkai.Bucket(b), err)
			}
			if backoff[b] = min(2*backoff[b], maxSweepBackoff); !stalled || backoff[b] == 0 {
				backoff[b] = minSweepBackoff
			}
			lastSweep[b] = start
			if wait.Sleep(ctx, sweepIdleFactor*time.Since(start)) != nil {
				return
			}
		}
	}
}

// Tombstone identifies a record to purge.
type Tombstone struct {
	Hash   uint64
	Key    []byte
	Ballot unkai.Ballot // 0 if the record holds only a promise
	Epoch  unkai.Epoch
	size   int // Bytes of key and record
	// digest is the RecordVersion of an always-writable record, and 0 for a strong one.
	digest unkai.Ballot
}

func (g *Tombstone) treeVersion() unkai.Ballot { return max(g.Ballot, g.digest) }

// Sweep sweeps one bucket once.
func (s *Sweeper) Sweep(ctx context.Context, b unkai.Bucket) error {
	_, err := s.sweepBucket(ctx, b)
	return err
}

// sweepBucket implements Sweep. stalled means that the bucket has tombstones and all were blocked.
func (s *Sweeper) sweepBucket(ctx context.Context, b unkai.Bucket) (stalled bool, err error) {
	due := &s.Replica.sweepDue[b]
	due.Store(0) // Later writes and flushes make the bucket due again
	w := sweepPass{Sweeper: s, bucket: b, blockers: map[PurgeBlocker]BlockedTombstones{}, top: s.Replica.topology(), now: s.Now(), shouldExpire: s.ShouldExpire == nil || s.ShouldExpire(b)}
	err = w.scanBucket(ctx)
	s.blocked.setBucket(b, w.blockers)
	s.Replica.maxTombstoneCounter[b].Store(w.maxCounter)
	s.Replica.pendingTombstones[b].Store(w.pendingTombstones)
	if err != nil {
		w.revisitAt(1)
		err = fmt.Errorf("sweep bucket %d: %w", b, err)
	}
	if w.nextDue != 0 {
		lowerDueTime(due, w.nextDue)
	}
	return w.numBlocked > 0 && w.numPurged == 0, err
}

type sweepPass struct {
	*Sweeper
	bucket       unkai.Bucket
	top          *topology.Topology
	now          int64
	shouldExpire bool
	nextDue      int64 // Next due time: 1 for soon, 0 for never
	expired      [][]byte
	tombstones   []Tombstone // Purged only after CheckPurge
	garbage      []Tombstone // Promise-only, flushed or leftover records; purged without CheckPurge
	numBlocked   int         // Tombstones that could not be purged
	numPurged    int
	blockers     map[PurgeBlocker]BlockedTombstones
	// Number and highest counter of the always-writable tombstones that wait for a watermark.
	pendingTombstones int64
	maxCounter        uint64
}

func (w *sweepPass) revisitAt(at int64) {
	if w.nextDue == 0 || at < w.nextDue {
		w.nextDue = at
	}
}

func (w *sweepPass) scanBucket(ctx context.Context) error {
	for e, err := range w.Replica.engine.Scan(w.bucket) {
		if errors.Is(err, store.ErrCorrupt) {
			continue // Never purge a corrupt record
		}
		if err != nil {
			return err
		}
		w.classifyRecord(&e)
		if err := w.processBatches(ctx, sweepBatch); err != nil {
			return err
		}
	}
	return w.processBatches(ctx, 1)
}

// classifyRecord queues a record for purging or expiration, or schedules a later sweep for it.
func (w *sweepPass) classifyRecord(e *store.Entry) {
	rec := &e.Record
	newTombstone := func() Tombstone {
		return Tombstone{
			Hash: e.Hash, Key: slices.Clone(e.Key), Ballot: rec.Ballot, Epoch: rec.Epoch,
			size: len(e.Key) + store.EncodedLen(rec),
		}
	}
	switch {
	case len(rec.CausalMeta) > 0 && !w.top.IsEventual(e.Key): // Left over from a mode change
		w.garbage = append(w.garbage, eventualTombstone(e))
	case len(rec.CausalMeta) > 0:
		w.classifyEventual(e)
	case rec.Promise.Counter() > MaxPurgedCounter: // Other replicas would reject such a minimum ballot
	case rec.Ballot == 0 || w.top.IsFlushed(rec.Epoch) || w.top.IsEventual(e.Key):
		w.garbage = append(w.garbage, newTombstone())
	case rec.Tombstone:
		w.tombstones = append(w.tombstones, newTombstone())
	case rec.Item.Expiry == 0:
	case rec.Item.Expiry > w.now:
		w.revisitAt(rec.Item.Expiry)
	case !w.shouldExpire:
		w.revisitAt(1)
	default:
		w.expired = append(w.expired, slices.Clone(e.Key))
	}
}

// processBatches expires or purges each queue that has at least minBatch records.
func (w *sweepPass) processBatches(ctx context.Context, minBatch int) error {
	if len(w.expired) >= min(minBatch, expireBatch) {
		w.Expire(w.expired)
		w.expired = w.expired[:0]
		w.revisitAt(1) // Come back for the new tombstones
	}
	if len(w.garbage) >= minBatch {
		if err := w.purgeAll(ctx, w.garbage); err != nil {
			return err
		}
		w.garbage = w.garbage[:0]
	}
	if len(w.tombstones) < minBatch {
		return ctx.Err()
	}
	var purgeable []Tombstone
	for i, blocker := range w.CheckPurge(ctx, w.bucket, w.tombstones) {
		if blocker.Reason == NotBlocked {
			purgeable = append(purgeable, w.tombstones[i])
		} else {
			addBlocked(w.blockers, blocker, 1, int64(w.tombstones[i].size))
		}
	}
	w.numPurged, w.numBlocked = w.numPurged+len(purgeable), w.numBlocked+len(w.tombstones)-len(purgeable)
	if w.numBlocked > 0 {
		w.revisitAt(1)
	}
	w.tombstones = w.tombstones[:0]
	return errors.Join(w.purgeAll(ctx, purgeable), ctx.Err())
}

// purgeAll purges records concurrently, because each purge waits for an fsync.
func (w *sweepPass) purgeAll(ctx context.Context, tombstones []Tombstone) error {
	purges, ctx := errgroup.WithContext(ctx)
	purges.SetLimit(maxConcurrentPurges)
	for i := range tombstones {
		if ctx.Err() != nil {
			break
		}
		purges.Go(func() error { return w.Replica.purgeRecord(w.bucket, &tombstones[i]) })
	}
	return purges.Wait()
}

// purgeRecord removes a record unless it has changed since the scan.
func (r *Local) purgeRecord(b unkai.Bucket, tombstone *Tombstone) error {
	t := &r.trees[b]
	if !t.tryBeginPurge() {
		lowerDueTime(&r.sweepDue[b], 1) // Retry in the next sweep
		return nil
	}
	var err error
	if tombstone.digest != 0 {
		err = r.engine.PurgeEventual(b, tombstone.Hash, tombstone.Key, tombstone.Ballot, tombstone.digest)
	} else {
		err = r.engine.Purge(b, tombstone.Hash, tombstone.Key, tombstone.Ballot)
	}
	t.endPurge(tombstone, err == nil)
	switch {
	case errors.Is(err, store.ErrConflict):
		return nil
	case err != nil:
		return err
	}
	r.counters.purged.Add(1)
	return nil
}

// isInDoubt reports whether a write that ended with err may have been applied.
func isInDoubt(err error) bool { return errors.Is(err, store.ErrFailed) }
