package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// Sweeper garbage-collects records. It runs three loops:
//
//   - runExpiry turns expired items into tombstones.
//   - runPurges purges tombstones that all replicas cover, and records that hold only a promise.
//   - runScans reads whole buckets once after a flush or a mode change, and backfills the due index.
//
// The first two read only the records that the store's due index lists.
type Sweeper struct {
	Replica *Local
	// Expire reads the given non-empty keys through the coordinator, which replaces expired items
	// with tombstones. It is called concurrently.
	Expire func(keys [][]byte)
	// ShouldExpire reports whether this node is responsible for expiring a bucket's items. Nil
	// means true.
	ShouldExpire func(unkai.Bucket) bool
	// ShouldTakeOver reports whether the responsible node may lack some of a bucket's items. This node
	// then expires those that are overdue by followerDelay. Nil means false.
	ShouldTakeOver func(unkai.Bucket) bool
	// CheckPurge returns, for each tombstone, what blocks its purge, or NotBlocked if all other
	// replicas cover it. See docs/decisions/deletes-and-expiration.md.
	CheckPurge func(ctx context.Context, b unkai.Bucket, tombstones []Tombstone) []PurgeBlocker
	// PurgeOnPeers makes the other replicas purge tombstones that passed CheckPurge in the given
	// epoch of the bucket. If it is nil or fails, each replica purges them in its own sweep.
	PurgeOnPeers func(ctx context.Context, b unkai.Bucket, epoch unkai.Epoch, tombstones []Tombstone)
	// Alive reports whether a node appears to be up. Nil means true.
	Alive func(unkai.NodeID) bool
	// Now returns the time in Unix milliseconds.
	Now func() int64
	// OnError is called when the sweep of a bucket fails. The sweep is retried.
	OnError func(unkai.Bucket, error)

	blocked       blockedByBucket
	running       atomic.Int32  // Operations in progress that may remove records
	lastRemoval   atomic.Int64  // When a record was last expired or purged, on sweepSchedule's clock
	roundOldest   atomic.Int64  // Earliest due time in the running round of runExpiry, or 0
	reclaimCursor atomic.Uint32 // The bucket after the last one that reclaimSome chose
}

const (
	// These bound the time between the purges of a bucket. It doubles while purges stay blocked,
	// for example by an unreachable replica.
	minSweepBackoff = 10 * time.Second
	maxSweepBackoff = 80 * time.Second

	sweepPollInterval = time.Second
	sweepBatch        = 256 // Records per call of Expire, CheckPurge or store.PurgeAll
	maxSweepWorkers   = 16  // Batches in flight per loop; they share fsyncs and hide round trips

	// After a round, a loop pauses sweepPauseFactor times as long as it worked, but starts the next
	// round at most maxSweepPeriod after the last. Longer rounds therefore get shorter pauses.
	sweepPauseFactor = 4
	maxSweepPeriod   = 5 * time.Second
)

// sweepSchedule tracks when each bucket needs the sweeper, so that idle buckets cost no reads.
type sweepSchedule struct {
	buckets []bucketSchedule
	started time.Time
	scans   atomic.Int32 // Running scans, whose buckets already count as scanned
	wake    wait.Signal  // Makes runPurges start a round now
}

type bucketSchedule struct {
	// Lower bounds on the due times of the bucket's expiring records and of its other due records,
	// or store.NeverDue. A sweep resets the bound first, and then lowers it for what it leaves.
	expireDue, purgeDue atomic.Int64
	// scannedEpoch is the hidingEpoch at the start of the last complete scan, or 0.
	scannedEpoch atomic.Uint32
	scanFailed   atomic.Bool

	// Times on sweepSchedule's clock.
	expireAfter, purgeAfter atomic.Int64 // No sweep starts earlier
	lastPurge               atomic.Int64
	purgeDueSince           atomic.Int64 // When runPurges first found the bucket ready, or 0

	purgeBackoff atomic.Int64
	hasRemainder atomic.Bool // The last purge had to leave records for later
}

// now returns the nanoseconds since the schedule was created. The result is positive.
func (s *sweepSchedule) now() int64 { return 1 + int64(time.Since(s.started)) }

// initSweeps creates the schedule. The buckets of an existing store are due, so that the sweeper
// looks up their first index entries.
func (r *Local) initSweeps(top *topology.Topology) {
	r.sweeps = sweepSchedule{buckets: make([]bucketSchedule, top.Buckets), started: time.Now(), wake: wait.NewSignal()}
	due, scanned := store.NeverDue, hidingEpoch(top)
	if s := r.engine.Stats(); s.Items+s.Tombstones+s.Promises+s.Corrupt > 0 {
		due, scanned = store.DueNow, 0
		if index, ok := r.engine.(store.PersistentDueIndex); ok {
			scanned = uint32(index.SweptEpoch())
		}
	}
	for b := range r.sweeps.buckets {
		s := &r.sweeps.buckets[b]
		s.expireDue.Store(due)
		s.purgeDue.Store(due)
		s.scannedEpoch.Store(scanned)
	}
}

// scheduleSweep makes a bucket due when the newly written rec needs a sweep.
func (r *Local) scheduleSweep(b unkai.Bucket, rec *store.Record) {
	switch s, due := &r.sweeps.buckets[b], store.DueTime(rec); {
	case due == store.DueNow:
		lowerDueTime(&s.purgeDue, due)
	case r.topology().IsFlushed(rec.Epoch): // The sender has not swept since the flush
		s.scannedEpoch.Store(0)
	case due != store.NeverDue:
		lowerDueTime(&s.expireDue, due)
	}
}

// scheduleIndexLookup makes the sweeper look up a bucket's first index entries.
func (r *Local) scheduleIndexLookup(b unkai.Bucket) {
	lowerDueTime(&r.sweeps.buckets[b].expireDue, store.DueNow)
	lowerDueTime(&r.sweeps.buckets[b].purgeDue, store.DueNow)
}

// schedulePurgeNow makes the sweeper purge a bucket without delay.
func (r *Local) schedulePurgeNow(b unkai.Bucket) {
	s := &r.sweeps.buckets[b]
	s.purgeAfter.Store(0)
	lowerDueTime(&s.purgeDue, store.DueNow)
	r.sweeps.wake.Notify()
}

// lowerDueTime lowers v to at most to.
func lowerDueTime(v *atomic.Int64, to int64) {
	for {
		old := v.Load()
		if old != store.NeverDue && old <= to || v.CompareAndSwap(old, to) {
			return
		}
	}
}

func isDue(due, now int64) bool { return due != store.NeverDue && due <= max(now, store.DueNow) }

// Run sweeps until ctx is done.
func (s *Sweeper) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { s.runExpiry(ctx) })
	// The offsets keep the order of the loops deterministic in the simulation, and are too short
	// to cost an idle node more wakeups.
	if wait.Sleep(ctx, 300*time.Nanosecond) == nil {
		loops.Go(func() { s.runPurges(ctx) })
	}
	if wait.Sleep(ctx, 300*time.Nanosecond) == nil {
		s.runScans(ctx)
	}
	loops.Wait()
}

// Sweep does all the work that is due in one bucket, once.
func (s *Sweeper) Sweep(ctx context.Context, b unkai.Bucket) error {
	if s.Replica.needsScan(b) {
		return s.scanBucket(ctx, b)
	}
	err := s.purgeBucket(ctx, b)
	for more := true; more && err == nil; {
		var mu sync.Mutex
		round := expiryRound{Sweeper: s, minWorkers: 1, oldest: new(atomic.Int64), onError: func(_ unkai.Bucket, failure error) {
			mu.Lock()
			defer mu.Unlock()
			err = errors.Join(err, failure)
		}}
		more = round.expireBuckets(ctx, []unkai.Bucket{b})
	}
	return err
}

// errorReporter returns a function that passes errors to OnError until ctx is done.
func (s *Sweeper) errorReporter(ctx context.Context) func(unkai.Bucket, error) {
	return func(b unkai.Bucket, err error) {
		if err != nil && ctx.Err() == nil {
			s.OnError(b, err)
		}
	}
}

// pauseAfter returns how long a loop pauses after a round of the given duration. A store that is
// running out of space gets no pause.
func (s *Sweeper) pauseAfter(worked time.Duration) time.Duration {
	pause := min(sweepPauseFactor*worked, maxSweepPeriod-worked)
	if pause <= 0 || s.Replica.isShortOfSpace() {
		return 0
	}
	return pause
}

// isShortOfSpace reports whether the store is over 85% full.
func (r *Local) isShortOfSpace() bool {
	st := r.engine.Stats()
	return st.Full || st.LimitBytes > 0 && st.UsedBytes > st.LimitBytes/100*85
}

func (s *Sweeper) recordRemoval() { s.lastRemoval.Store(s.Replica.sweeps.now()) }

// SweepBacklog describes how far the sweeper is behind.
type SweepBacklog struct {
	// Expiry is how long ago the oldest item that this node must still expire has expired.
	Expiry time.Duration
	// Purge is the longest time that a bucket has waited for a purge that could have started.
	Purge time.Duration
	// Scans is the number of buckets that wait for a scan or for the backfill of the due index.
	Scans int
}

// Backlog returns the current backlog. It reads nothing from the store.
func (s *Sweeper) Backlog() (backlog SweepBacklog) {
	r := s.Replica
	now, elapsed := s.Now(), r.sweeps.now()
	oldest := now
	if due := s.roundOldest.Load(); due != 0 {
		oldest = min(oldest, due)
	}
	for i := range r.sweeps.buckets {
		b, sched := unkai.Bucket(i), &r.sweeps.buckets[i]
		if due := sched.expireDue.Load(); due > store.MinExpiry && due < oldest && s.shouldExpire(b) {
			oldest = due
		}
		if since := sched.purgeDueSince.Load(); since != 0 {
			backlog.Purge = max(backlog.Purge, time.Duration(elapsed-since))
		}
		if r.needsScan(b) || !r.hasDueIndex(b) {
			backlog.Scans++
		}
	}
	backlog.Expiry = time.Duration(now-oldest) * time.Millisecond
	return backlog
}

// readDue reads the record of an index entry, without the value if it can. It reports whether the
// entry matches the record. The record aliases buf.
func (r *Local) readDue(b unkai.Bucket, entry store.DueEntry, buf *[]byte) (f store.ReadResult, matches bool, err error) {
	f, err = r.engine.Head(b, entry.Hash, entry.Key)
	if err == nil && f.CausalMetaLen > 0 {
		f, *buf, err = r.engine.Get(b, entry.Hash, entry.Key, (*buf)[:0], store.NoAccess)
	}
	if errors.Is(err, store.ErrCorrupt) {
		r.CheckRecord(b, entry.Hash, entry.Key)
	}
	return f, err == nil && store.DueTime(&f.Record) == entry.Due, err
}

// removeStaleDue removes index entries that did not match their records.
func (r *Local) removeStaleDue(b unkai.Bucket, entries []store.DueEntry) error {
	if index, ok := r.engine.(store.PersistentDueIndex); ok && len(entries) > 0 {
		return index.RemoveStaleDue(b, entries)
	}
	return nil
}

// isInDoubt reports whether a write that ended with err may have been applied.
func isInDoubt(err error) bool { return errors.Is(err, store.ErrFailed) }
