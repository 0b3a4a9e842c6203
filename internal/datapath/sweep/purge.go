package sweep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// This file holds the loop that purges records. The tombstone of a strong key is purged only after all other replicas
// cover it (Sweeper.CheckPurge). Other garbage needs no confirmation. See docs/decisions/deletes-and-expiration.md.
//
// The tombstones of always-writable keys wait for the bucket's watermark (eventual.go).

// blockedChunkSize is the size of the first chunk in a bucket whose last purge was blocked.
// The purge is probably still blocked, so a full chunk would waste reads on every replica.
const blockedChunkSize = 16

// Tombstone identifies a record to purge.
type Tombstone struct {
	Hash   uint64
	Key    []byte
	Ballot kv.Ballot // 0 if the record holds only a promise
	Epoch  kv.Epoch
	size   int // Bytes of key and record
	// Digest is the Promise of an always-writable record, and 0 for a strong one.
	Digest kv.Ballot
}

// runPurges purges tombstones until ctx is done.
func (s *Sweeper) runPurges(ctx context.Context) {
	sweeps := s.Schedule
	tick := time.NewTicker(sweepPollInterval)
	defer tick.Stop()
	var buckets []kv.Bucket
	for sweeps.wake.Wait(ctx.Done(), tick.C) {
		start, now := time.Now(), s.Now()
		buckets = buckets[:0]
		for i := range sweeps.buckets {
			if b := kv.Bucket(i); s.isReadyToPurge(b, now) {
				sweeps.buckets[b].purgeDueSince.Store(sweeps.now())
				buckets = append(buckets, b)
			}
		}
		if len(buckets) == 0 {
			continue
		}
		forEachBucket(buckets, func(b kv.Bucket) {
			if ctx.Err() == nil && s.isReadyToPurge(b, now) { // Another replica may have purged it since
				s.errorReporter(ctx)(b, s.purgeBucket(ctx, b))
			}
			sweeps.buckets[b].purgeDueSince.Store(0)
		})
		// A new watermark ends the pause, so that the replicas purge at the same time. Their Merkle trees would
		// otherwise differ and cause needless repair.
		pause := time.NewTimer(s.pauseAfter(time.Since(start)))
		select {
		case <-ctx.Done():
		case <-pause.C:
		case <-sweeps.wake:
			sweeps.wake.Notify()
		}
		pause.Stop()
	}
}

// forEachBucket calls f for up to maxSweepWorkers buckets at a time.
func forEachBucket(buckets []kv.Bucket, f func(kv.Bucket)) {
	wait.ForEachIndex(len(buckets), maxSweepWorkers, func(i int) { f(buckets[i]) })
}

// isReadyToPurge reports whether a bucket has due records and its backoff has ended. A blocker that has cleared
// shortens the backoff to the minimum.
func (s *Sweeper) isReadyToPurge(b kv.Bucket, now int64) bool {
	sched := &s.Schedule.buckets[b]
	if !isDue(sched.purgeDue.Load(), now) {
		return false
	}
	elapsed := s.Schedule.now()
	if elapsed >= sched.purgeAfter.Load() {
		return true
	}
	mayRetryEarly := sched.hasRemainder.Load() && elapsed >= sched.lastPurge.Load()+int64(minSweepBackoff)
	return mayRetryEarly && s.hasClearedBlocker(b)
}

// purgeBucket sweeps the records that a bucket's due index lists as store.DueNow.
// That constant precedes all expiration times, and marks records such as tombstones.
func (s *Sweeper) purgeBucket(ctx context.Context, b kv.Bucket) error {
	w := s.beginPass(b)
	return w.finishPass(w.sweepIndex(ctx))
}

// sweepPass is one sweep of a bucket, over its index entries or over all its records.
type sweepPass struct {
	*Sweeper
	bucket        kv.Bucket
	sched         *bucketSchedule
	top           *topology.View
	now           int64
	shouldExpire  bool // This node is responsible for expiring the bucket's items
	chunkSize     int
	nextDue       int64       // When the next pass is due, or store.NeverDue
	incomplete    bool        // A record that the index may not list could not be removed
	refreshFailed bool        // See confirmFlush
	expired       [][]byte    // Keys that wait for Expire
	expiredBytes  int         // Of their records
	tombstones    []Tombstone // Purged only after CheckPurge
	garbage       []Tombstone // Promise-only, flushed or leftover records; purged without CheckPurge
	numBlocked    int         // Tombstones that could not be purged
	numPurged     int
	blockers      map[PurgeBlocker]BlockedTombstones
	// bucketBlocker, once set, blocks all tombstones of the bucket.
	bucketBlocker PurgeBlocker
	// The number of always-writable tombstones and causal.Retry entries that wait for a watermark, and the highest
	// counter among them.
	pendingTombstones int64
	maxCounter        uint64
}

// beginPass starts a pass. The caller must call finishPass.
func (s *Sweeper) beginPass(b kv.Bucket) *sweepPass {
	s.running.Add(1)
	sched, start := &s.Schedule.buckets[b], s.Schedule.now()
	sched.lastPurge.Store(start)
	sched.purgeAfter.Store(start + int64(minSweepBackoff))
	sched.purgeDue.Store(store.NeverDue) // Later writes make the bucket due again
	w := &sweepPass{
		Sweeper: s, bucket: b, sched: sched, top: s.Schedule.topology(), now: s.Now(), shouldExpire: s.shouldExpire(b),
		chunkSize: sweepChunk, blockers: map[PurgeBlocker]BlockedTombstones{},
	}
	if sched.purgeBackoff.Load() > 0 {
		w.chunkSize = blockedChunkSize
	}
	return w
}

// finishPass publishes the results of a pass that ended with err, and schedules the next one.
func (w *sweepPass) finishPass(err error) error {
	defer w.running.Add(-1)
	b, sched := w.bucket, w.sched
	w.blocked.setBucket(b, w.blockers)
	sched.maxTombstoneCounter.Store(w.maxCounter)
	sched.pendingTombstones.Store(w.pendingTombstones)
	if err != nil || w.incomplete {
		w.revisitAt(store.DueNow)
	}
	// Each pass rereads the records that wait for a watermark, so more than a few of them also cause a backoff.
	isUnblocked := w.numBlocked == 0 && w.pendingTombstones <= blockedChunkSize
	if w.numPurged > 0 || isUnblocked {
		sched.purgeBackoff.Store(0)
	} else {
		backoff := min(max(2*sched.purgeBackoff.Load(), int64(minSweepBackoff)), int64(maxSweepBackoff))
		sched.purgeBackoff.Store(backoff)
		start := sched.lastPurge.Load()
		sched.purgeAfter.CompareAndSwap(start+int64(minSweepBackoff), start+backoff) // Unless a watermark has arrived
	}
	sched.hasRemainder.Store(w.nextDue == store.DueNow)
	if w.nextDue != store.NeverDue {
		lowerDueTime(&sched.purgeDue, w.nextDue)
	}
	if err != nil {
		return fmt.Errorf("sweep bucket %d: %w", b, err)
	}
	return nil
}

// revisitAt makes the bucket's next pass due at the given time or earlier.
func (w *sweepPass) revisitAt(at int64) {
	if w.nextDue == store.NeverDue || at < w.nextDue {
		w.nextDue = at
	}
}

// approxTombstoneLen is the size of a tombstone without its key.
var approxTombstoneLen = store.EncodedLen(&store.Record{Ballot: 1, Promise: 1, Tombstone: true})

// sweepIndex sweeps the records whose index entries are store.DueNow, and removes the stale entries.
func (w *sweepPass) sweepIndex(ctx context.Context) error {
	var buf []byte
	var stale []store.DueEntry
	for entry, err := range w.Schedule.engine.ScanDue(w.bucket, store.DueNow, store.DueNow) {
		if err != nil {
			return err
		}
		if w.bucketBlocker.Reason != NotBlocked { // Count the remaining entries without reading their records
			addBlocked(w.blockers, w.bucketBlocker, 1, int64(len(entry.Key)+approxTombstoneLen))
			continue
		}
		f, matches, err := w.readDue(w.bucket, entry, &buf)
		switch {
		case errors.Is(err, store.ErrCorrupt): // Never purge a corrupt record
		case err != nil:
			return err
		case matches:
			w.classifyRecord(&store.Entry{Hash: entry.Hash, Key: entry.Key, Record: f.Record})
		case len(stale) < maxExpirePerBucket:
			stale = append(stale, store.DueEntry{Due: entry.Due, Hash: entry.Hash, Key: slices.Clone(entry.Key)})
		default:
			w.revisitAt(store.DueNow)
		}
		if err := w.processChunks(ctx, w.chunkSize); err != nil {
			return err
		}
	}
	return errors.Join(w.processChunks(ctx, 1), w.removeStaleDue(w.bucket, stale))
}

// isHidden reports whether a flush or a consistency mode change has made a record invisible.
func isHidden(top *topology.View, key []byte, rec *store.Record) bool {
	return IsFlushed(top, key, rec) || top.IsEventual(key) != (len(rec.CausalMeta) > 0)
}

// classifyRecord queues a record for purging or expiration, or schedules a later sweep for it.
// After a loss of data, an expired item may await the merge of a backup, which can have a later value or TTL.
func (w *sweepPass) classifyRecord(e *store.Entry) {
	// Read the topology after the record. To an older topology, a record that was written after a
	// mode change looks like a leftover.
	w.top = w.Schedule.topology()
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
	case rec.Promise.Counter() > MaxPurgedCounter: // Such a minimum ballot would leave too few ballots for new keys
	case rec.Ballot == 0 || isHidden(w.top, e.Key, rec):
		w.garbage = append(w.garbage, newTombstone())
	case rec.Tombstone:
		w.tombstones = append(w.tombstones, newTombstone())
	case rec.Item.Expiry != 0 && rec.Item.Expiry <= w.now && w.shouldExpire && !w.awaitsBackup(w.bucket, rec):
		w.queueExpired(e)
	}
}

func (w *sweepPass) queueExpired(e *store.Entry) {
	w.expired = append(w.expired, slices.Clone(e.Key))
	w.expiredBytes += e.Record.Len()
}

// processChunks expires or purges each queue that has at least minChunk records.
func (w *sweepPass) processChunks(ctx context.Context, minChunk int) error {
	if len(w.expired) >= minChunk || w.expiredBytes >= maxExpireBytes {
		w.Expire(w.expired)
		w.expired, w.expiredBytes = w.expired[:0], 0
		w.revisitAt(store.DueNow) // Come back for the new tombstones
	}
	if len(w.garbage) >= minChunk {
		if err := w.purgeLocally(w.garbage); err != nil {
			return err
		}
		w.garbage = w.garbage[:0]
	}
	if len(w.tombstones) >= minChunk {
		if err := w.purgeTombstones(ctx); err != nil {
			return err
		}
		w.tombstones = w.tombstones[:0]
		w.chunkSize = sweepChunk
	}
	return ctx.Err()
}

// purgeTombstones purges the queued tombstones that all replicas cover, on all replicas at once.
func (w *sweepPass) purgeTombstones(ctx context.Context) error {
	epoch := w.Schedule.topology().Route(w.bucket).Epoch
	var purgeable []Tombstone
	for i, blocker := range w.CheckPurge(ctx, w.bucket, w.tombstones) {
		// After a loss of data, a tombstone keeps the merge of a backup from restoring the deleted key.
		if w.top.DataLoss.RecordsDeletes(w.bucket) {
			blocker = PurgeBlocker{Reason: BlockedByDataLoss}
		}
		if blocker.Reason == NotBlocked {
			purgeable = append(purgeable, w.tombstones[i])
			continue
		}
		w.revisitAt(store.DueNow)
		if blocker.Reason == BlockedByLaterRecord { // That record has usually replaced the tombstone by now
			continue
		}
		addBlocked(w.blockers, blocker, 1, int64(w.tombstones[i].size))
		w.numBlocked++
		// A stale replica may hold an older record of this one key. The other reasons, such as a migration or an
		// unreachable replica, concern the bucket.
		if blocker.Reason != BlockedByStaleReplica {
			w.bucketBlocker = blocker
		}
	}
	if len(purgeable) == 0 {
		return nil
	}
	var peers sync.WaitGroup
	defer peers.Wait()
	if w.PurgeOnPeers != nil {
		// The other replicas rely on this one too, so its tombstones must be durable.
		if err := w.Replica.Sync(); err != nil {
			return err
		}
		peers.Go(func() { w.PurgeOnPeers(ctx, w.bucket, epoch, purgeable) })
	}
	return w.purgeLocally(purgeable)
}

// purgeLocally removes the records that have not changed since they were read. The purge of a strong record raises
// the bucket's minimum ballot to the record's promise, so the replica still rejects older ballots.
func (w *sweepPass) purgeLocally(tombstones []Tombstone) error {
	purged, started, err := w.Replica.PurgeRecords(w.bucket, tombstones)
	if !started { // A snapshot or a bulk install prevents purges
		w.incomplete = true
	}
	if purged > 0 {
		w.numPurged += purged
		w.recordRemoval()
	}
	return err
}
