package sweep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the loop that turns expired items into tombstones. One replica is responsible for each bucket.
// It finds the due keys in its index, and reads them through their coordinator, which writes the tombstones on all
// replicas. The other replicas are followers.
//
// A bucket has two times (schedule.go). expireDue is a lower bound on its entries' due times, in Unix milliseconds
// (Sweeper.Now). expireAfter is the end of its backoff, in nanoseconds of a monotonic clock (Schedule.now). Entries
// below store.MinExpiry, such as those of tombstones, are left to the purge loop.

const (
	maxExpirePerBucket = 1024    // Per cycle, so that a large backlog in one bucket delays no other
	maxExpireBytes     = 4 << 20 // Of the values in one call of Expire, which reads them all
	// lagPerWorker is the age of the backlog that adds one concurrent chunk.
	// It exceeds sweepPollInterval, so the wait for the next poll alone adds no worker.
	lagPerWorker = 2 * sweepPollInterval
	// minUrgentDelay is the shortest pause between two cycles in a nearly full store.
	// Items that expire continuously would otherwise keep the loop busy.
	minUrgentDelay = 20 * time.Millisecond

	// A node that is not responsible for a bucket checks only a few long overdue entries, to remove
	// or move the stale ones. It expires the overdue items itself if the responsible node may lack some
	// of them (Sweeper.ShouldTakeOver).
	followerDelay   = minSweepBackoff
	followerEntries = 8
)

// dueKey is an index entry with its bucket. It owns its key.
type dueKey struct {
	store.DueEntry
	bucket kv.Bucket
	expire bool // This node is responsible for the bucket, or has taken it over
}

func (s *Sweeper) shouldExpire(b kv.Bucket) bool {
	return s.ShouldExpire == nil || s.ShouldExpire(b)
}

// awaitsBackup reports whether an expired strong item must stay until a backup is merged. The backup may
// have a later value or TTL, and the merge would mistake a new tombstone for a client's delete.
func (s *Sweeper) awaitsBackup(b kv.Bucket, rec *store.Record) bool {
	return s.retainsItems(b) && rec.Epoch < s.Schedule.topology().DataLoss.Epoch && len(rec.CausalMeta) == 0
}

// retainsItems reports whether a bucket has lost data and waits for the merge of a backup. A store that is short
// of space retains nothing.
func (s *Sweeper) retainsItems(b kv.Bucket) bool {
	loss := &s.Schedule.topology().DataLoss
	return loss.RecordsDeletes(b) && !loss.BackupMerged && !s.isShortOfSpace()
}

// isRetained is awaitsBackup for an index entry. It leaves errors and stale entries to expireChunk.
func (s *Sweeper) isRetained(b kv.Bucket, entry store.DueEntry) bool {
	f, matches, _ := s.readDue(b, entry, new([]byte))
	return matches && s.awaitsBackup(b, &f.Record) && !isHidden(s.Schedule.topology(), entry.Key, &f.Record)
}

// skipRetained returns the due time before which the last scan found only retained items. It starts
// again at intervals, because a new item can have an expiration time in the past.
func (s *Sweeper) skipRetained(sched *bucketSchedule) int64 {
	if now := s.Schedule.now(); now >= sched.retainedRescan.Load() {
		sched.retainedRescan.Store(now + int64(maxSweepBackoff))
		sched.retainedBefore.Store(store.MinExpiry)
	}
	return max(sched.retainedBefore.Load(), store.MinExpiry)
}

// runExpiry expires items until ctx is done.
func (s *Sweeper) runExpiry(ctx context.Context) {
	for range wait.Ticks(ctx.Done(), sweepPollInterval) {
		for again := true; again && ctx.Err() == nil; {
			start := time.Now()
			worked, more := s.runExpiryCycle(ctx)
			var pause time.Duration
			again = more
			if !more {
				pause, again = s.urgentExpiryDelay()
			}
			if !again && worked {
				pause = s.pauseAfter(time.Since(start))
			}
			if pause > 0 && wait.Sleep(ctx, pause) != nil {
				return
			}
		}
	}
}

// runExpiryCycle expires the items of all buckets that are ready. It reports whether there were any
// such buckets, and whether the next cycle should start at once.
func (s *Sweeper) runExpiryCycle(ctx context.Context) (worked, more bool) {
	defer s.cycleOldest.Store(store.NeverDue)
	var buckets []kv.Bucket
	now := s.Now()
	for i := range s.Schedule.buckets {
		if b := kv.Bucket(i); s.isReadyToExpire(b, now) {
			buckets = append(buckets, b)
			// A due time up to MinExpiry is a marker and not a real time, so it does not show the backlog's age.
			if due := s.Schedule.buckets[b].expireDue.Load(); due > store.MinExpiry && s.shouldExpire(b) {
				lowerDueTime(&s.cycleOldest, due)
			}
		}
	}
	if len(buckets) == 0 {
		return false, false
	}
	cycle := expiryCycle{Sweeper: s, onError: s.errorReporter(ctx), minWorkers: 1, oldest: &s.cycleOldest}
	return true, cycle.expireBuckets(ctx, buckets)
}

// urgentExpiryDelay returns the time until the next item expires, if that is before the next poll
// and the store is nearly full. Such a store must not hold expired values for long: a write that
// only some replicas have space for ends in doubt, and Reclaim cannot retry it.
func (s *Sweeper) urgentExpiryDelay() (delay time.Duration, urgent bool) {
	sweeps := s.Schedule
	now, elapsed := s.Now(), sweeps.now()
	next := now + sweepPollInterval.Milliseconds()
	for i := range sweeps.buckets {
		sched := &sweeps.buckets[i]
		due := sched.expireDue.Load()
		isEarlier := due != store.NeverDue && due < next
		if isEarlier && sched.expireAfter.Load() <= elapsed && s.shouldExpire(kv.Bucket(i)) {
			next, urgent = due, true
		}
	}
	if !urgent || !s.isShortOfSpace() {
		return 0, false
	}
	return max(time.Duration(next-now)*time.Millisecond, minUrgentDelay), true
}

// isReadyToExpire reports whether a bucket may have index entries for expireBuckets.
func (s *Sweeper) isReadyToExpire(b kv.Bucket, now int64) bool {
	sched := &s.Schedule.buckets[b]
	due := sched.expireDue.Load()
	if !isDue(due, now) || sched.expireAfter.Load() > s.Schedule.now() {
		return false
	}
	isLongOverdue := isDue(due, now-followerDelay.Milliseconds())
	return isLongOverdue || s.shouldExpire(b)
}

// expiryCycle expires the due items of some buckets, in chunks that span buckets.
type expiryCycle struct {
	*Sweeper
	onError    func(kv.Bucket, error) // Called concurrently
	minWorkers int                    // Concurrent chunks without a backlog
	oldest     *atomic.Int64          // Lowered to the earliest due time that the cycle finds

	queue      []dueKey  // Entries that are in no chunk yet
	inFlight   int       // Chunks
	results    chan bool // Whether a chunk has removed any entry
	progressed bool      // Some chunk has removed an entry
}

// expireBuckets runs the cycle. It reports whether it removed some entries and left others for the
// next cycle.
func (x *expiryCycle) expireBuckets(ctx context.Context, buckets []kv.Bucket) (more bool) {
	x.running.Add(1)
	defer x.running.Add(-1)
	x.markExpiring(buckets, 1)
	defer x.markExpiring(buckets, -1)
	x.results = make(chan bool, maxSweepWorkers)
	for _, b := range buckets {
		if ctx.Err() != nil {
			break
		}
		first := len(x.queue)
		var truncated bool
		var err error
		x.queue, truncated, err = x.appendExpired(x.queue, b)
		if err != nil {
			x.postponeExpiry(b, store.DueNow)
			x.onError(b, fmt.Errorf("expire the keys of bucket %d: %w", b, err))
		}
		if found := x.queue[first:]; len(found) > 0 && found[0].expire && found[0].Due > store.MinExpiry {
			lowerDueTime(x.oldest, found[0].Due)
		}
		more = more || truncated
		x.startChunks(ctx, sweepChunk)
	}
	x.startChunks(ctx, 1)
	x.awaitChunks(0)
	return more && x.progressed
}

// markExpiring counts the cycles that are working on the buckets. A cycle resets expireDue before it has expired the
// items, so Schedule.MayHaveExpired also needs this count.
func (x *expiryCycle) markExpiring(buckets []kv.Bucket, delta int32) {
	for _, b := range buckets {
		x.Schedule.buckets[b].expiring.Add(delta)
	}
}

// startChunks starts chunks while at least minLen entries are queued. The older the backlog is,
// the more chunks run concurrently.
func (x *expiryCycle) startChunks(ctx context.Context, minLen int) {
	for len(x.queue) >= minLen {
		workers := x.minWorkers
		if oldest := x.oldest.Load(); oldest != store.NeverDue {
			lag := max(x.Now()-oldest, 0)
			workers += int(min(lag/lagPerWorker.Milliseconds(), int64(maxSweepWorkers-workers)))
		}
		x.awaitChunks(workers - 1)
		chunk := x.queue[:min(len(x.queue), sweepChunk)]
		x.queue = x.queue[len(chunk):]
		x.inFlight++
		go func() { x.results <- x.expireChunk(ctx, chunk, x.onError) }()
	}
}

// awaitChunks waits until at most n chunks are in flight.
func (x *expiryCycle) awaitChunks(n int) {
	for ; x.inFlight > n; x.inFlight-- {
		x.progressed = <-x.results || x.progressed
	}
}

// appendExpired appends a bucket's due index entries to queue, and schedules the bucket for the
// first entry that it leaves. truncated means that this entry is due too.
func (s *Sweeper) appendExpired(queue []dueKey, b kv.Bucket) (_ []dueKey, truncated bool, err error) {
	cutoff := s.Now()
	limit := maxExpirePerBucket
	expire := s.shouldExpire(b)
	if !expire {
		cutoff -= followerDelay.Milliseconds()
		expire = s.ShouldTakeOver != nil && s.ShouldTakeOver(b)
		if !expire {
			limit = followerEntries
		}
	}
	sched := &s.Schedule.buckets[b]
	due := &sched.expireDue
	due.Store(store.NeverDue) // Later writes lower it again
	from, first := int64(store.MinExpiry), len(queue)
	retains := expire && s.retainsItems(b)
	if retains {
		from = s.skipRetained(sched)
		lowerDueTime(due, s.Now()+minSweepBackoff.Milliseconds()) // The retention may have ended by then
	}
	for entry, err := range s.Schedule.engine.ScanDue(b, from, store.MaxDue) {
		if err != nil {
			return queue, false, err
		}
		if entry.Due > cutoff || limit == 0 {
			lowerDueTime(due, entry.Due)
			return queue, entry.Due <= cutoff, nil
		}
		if retains && s.isRetained(b, entry) {
			if len(queue) == first {
				sched.retainedBefore.Store(entry.Due)
			}
			continue
		}
		entry.Key = slices.Clone(entry.Key)
		queue = append(queue, dueKey{entry, b, expire})
		limit--
	}
	return queue, false, nil
}

// postponeExpiry schedules a bucket for an entry that the sweeper could not remove.
func (s *Sweeper) postponeExpiry(b kv.Bucket, due int64) {
	sched := &s.Schedule.buckets[b]
	sched.expireAfter.Store(s.Schedule.now() + int64(minSweepBackoff))
	lowerDueTime(&sched.expireDue, due)
}

// retryExpiryLater schedules a bucket for an entry that may remain. Unlike postponeExpiry, it does not
// delay the bucket's other entries.
func (s *Sweeper) retryExpiryLater(b kv.Bucket) {
	lowerDueTime(&s.Schedule.buckets[b].expireDue, s.Now()+maxSweepBackoff.Milliseconds())
}

// expireChunk expires the items of some index entries and removes the stale entries. It also purges
// hidden items, whose entries would block the later ones until a scan reaches their bucket. It
// reports whether it removed any entry.
func (s *Sweeper) expireChunk(
	ctx context.Context, chunk []dueKey, onError func(kv.Bucket, error),
) (progressed bool) {
	top := s.Schedule.topology()
	var buf []byte
	var expired []dueKey
	var stale []*staleEntries
	var hidden []*sweepPass // One per bucket
	size := 0
	for _, k := range chunk {
		if ctx.Err() != nil {
			lowerDueTime(&s.Schedule.buckets[k.bucket].expireDue, k.Due)
			continue
		}
		f, matches, err := s.readDue(k.bucket, k.DueEntry, &buf)
		switch {
		case err != nil && !errors.Is(err, store.ErrCorrupt):
			s.postponeExpiry(k.bucket, k.Due)
			onError(k.bucket, fmt.Errorf("expire the keys of bucket %d: %w", k.bucket, err))
		case err == nil && !matches:
			stale = appendStale(stale, k, store.DueTime(&f.Record))
		case !k.expire:
			s.postponeExpiry(k.bucket, k.Due)
		case err != nil: // A restore replaces the corrupt record
			s.retryExpiryLater(k.bucket)
		case isHidden(top, k.Key, &f.Record):
			if len(hidden) == 0 || hidden[len(hidden)-1].bucket != k.bucket {
				hidden = append(hidden, &sweepPass{Sweeper: s, bucket: k.bucket, now: s.Now()})
				s.retryExpiryLater(k.bucket) // In case a record remains
			}
			hidden[len(hidden)-1].classifyRecord(&store.Entry{Hash: k.Hash, Key: k.Key, Record: f.Record})
		case s.awaitsBackup(k.bucket, &f.Record):
			s.postponeExpiry(k.bucket, k.Due)
		default:
			expired = append(expired, k)
			size += f.ValueLen + f.CausalMetaLen
			if size >= maxExpireBytes {
				progressed = s.expireKeys(expired, &buf) || progressed
				expired, size = expired[:0], 0
			}
		}
	}
	progressed = s.expireKeys(expired, &buf) || progressed
	for _, w := range hidden {
		if err := w.purgeLocally(w.garbage); err != nil {
			s.postponeExpiry(w.bucket, store.DueNow)
			onError(w.bucket, fmt.Errorf("purge the flushed keys of bucket %d: %w", w.bucket, err))
		}
		progressed = progressed || w.numPurged > 0
	}
	return s.correctEntries(stale, onError) || progressed
}

// staleEntries holds index entries of one bucket that differ from their records.
type staleEntries struct {
	bucket  kv.Bucket
	entries []store.DueEntry
	nextDue atomic.Int64 // The earliest expiration time of those records
}

// appendStale adds an entry whose record is due at another time.
func appendStale(all []*staleEntries, k dueKey, due int64) []*staleEntries {
	if len(all) == 0 || all[len(all)-1].bucket != k.bucket {
		all = append(all, &staleEntries{bucket: k.bucket})
	}
	last := all[len(all)-1]
	last.entries = append(last.entries, k.DueEntry)
	if due >= store.MinExpiry {
		lowerDueTime(&last.nextDue, due)
	}
	return all
}

// correctEntries removes stale entries, or moves them if the TTL was extended. The buckets run
// concurrently, so that their moves share an fsync. It reports whether any bucket succeeded.
func (s *Sweeper) correctEntries(all []*staleEntries, onError func(kv.Bucket, error)) bool {
	var progressed atomic.Bool
	wait.ForEach(all, func(_ int, stale *staleEntries) {
		if err := s.removeStaleDue(stale.bucket, stale.entries); err != nil {
			s.postponeExpiry(stale.bucket, stale.entries[0].Due)
			onError(stale.bucket, err)
			return
		}
		progressed.Store(true)
		if due := stale.nextDue.Load(); due != store.NeverDue {
			lowerDueTime(&s.Schedule.buckets[stale.bucket].expireDue, due)
		}
	})
	return progressed.Load()
}

// expireKeys calls Expire, and schedules a retry for the items that remain. It reports whether any
// item is gone.
func (s *Sweeper) expireKeys(expired []dueKey, buf *[]byte) (progressed bool) {
	if len(expired) == 0 {
		return false
	}
	keys := make([][]byte, len(expired))
	for i := range expired {
		keys[i] = expired[i].Key
	}
	s.Expire(keys)
	for _, k := range expired {
		if _, remains, err := s.readDue(k.bucket, k.DueEntry, buf); remains || err != nil {
			s.postponeExpiry(k.bucket, k.Due)
		} else {
			progressed = true
		}
	}
	if progressed {
		s.recordRemoval()
	}
	return progressed
}
