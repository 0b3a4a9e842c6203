package sweep

import (
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// Schedule tracks when each bucket needs the sweeper, so that idle buckets cost no reads.
//
// The replica reports each write to AddRecord, and the sweeper's loops poll the resulting due times. A due
// time is a Unix time in milliseconds, store.DueNow or store.NeverDue. Delays use the schedule's own
// monotonic clock (now).
type Schedule struct {
	engine   store.Engine
	topology func() *topology.View
	buckets  []bucketSchedule
	started  time.Time
	scans    atomic.Int32 // Running scans, whose buckets already count as scanned
	wake     wait.Signal  // Makes runPurges start a cycle now
}

// bucketSchedule is the schedule of one bucket. Writers and the sweeper's goroutines share it without a lock.
type bucketSchedule struct {
	// Lower bounds on the due times of the bucket's expiring records and of its other due records,
	// or store.NeverDue. A sweep resets the bound first, and then lowers it for what it leaves.
	expireDue, purgeDue atomic.Int64
	// expiring counts the cycles that have reset expireDue, and may not have finished the entries that it covered.
	expiring atomic.Int32
	// scannedEpoch is the hidingEpoch at the start of the last complete scan, or 0.
	scannedEpoch atomic.Uint32
	scanFailed   atomic.Bool // The last scan had an error or left a record

	// Times on Schedule's clock.
	expireAfter, purgeAfter atomic.Int64 // No sweep starts earlier
	lastPurge               atomic.Int64 // When the last pass started
	purgeDueSince           atomic.Int64 // When runPurges first found the bucket ready, or 0

	// After a data loss, the sweeper retains expired items until a backup is merged. It skips the index entries
	// that are due before retainedBefore, and reads them again at retainedRescan (skipRetained).
	retainedBefore atomic.Int64
	retainedRescan atomic.Int64

	purgeBackoff atomic.Int64 // A time.Duration; 0 unless purges are blocked
	hasRemainder atomic.Bool  // The last purge had to leave records for later

	pendingTombstones   atomic.Int64  // See PendingTombstones
	maxTombstoneCounter atomic.Uint64 // See MaxTombstoneCounter
}

// now returns the nanoseconds since the schedule was created. The result is positive.
func (s *Schedule) now() int64 { return 1 + int64(time.Since(s.started)) }

// NewSchedule returns the schedule for a store. The buckets of an existing store are due, so that the
// sweeper looks up their first index entries.
func NewSchedule(engine store.Engine, top func() *topology.View) *Schedule {
	s := &Schedule{
		engine:   engine,
		topology: top,
		buckets:  make([]bucketSchedule, top().Buckets),
		started:  time.Now(),
		wake:     wait.NewSignal(),
	}
	due, scanned := store.NeverDue, hidingEpoch(top())
	if n := engine.Stats(); n.Items+n.Tombstones+n.Promises+n.Corrupt > 0 {
		due, scanned = store.DueNow, 0
		if index, ok := engine.(store.PersistentDueIndex); ok {
			scanned = uint32(index.SweptEpoch())
		}
	}
	for b := range s.buckets {
		sched := &s.buckets[b]
		sched.expireDue.Store(due)
		sched.purgeDue.Store(due)
		sched.scannedEpoch.Store(scanned)
	}
	return s
}

// AddRecord makes a bucket due when the newly written rec needs a sweep.
// A record that a flush hides can still arrive from a replica that has not swept it yet. The due index does not cover
// such a record, so the bucket needs another scan.
func (s *Schedule) AddRecord(b kv.Bucket, key []byte, rec *store.Record) {
	switch sched, due := &s.buckets[b], store.DueTime(rec); {
	case due == store.DueNow:
		lowerDueTime(&sched.purgeDue, due)
	case IsFlushed(s.topology(), key, rec):
		sched.scannedEpoch.Store(0)
	case due != store.NeverDue:
		lowerDueTime(&sched.expireDue, due)
	}
}

// MayHaveExpired returns false if a bucket has no item that has expired by now, apart from those that the sweeper has
// failed to read.
func (s *Schedule) MayHaveExpired(b kv.Bucket, now int64) bool {
	sched := &s.buckets[b]
	// A cycle may start or end between the loads.
	return isDue(sched.expireDue.Load(), now) || sched.expiring.Load() > 0 || isDue(sched.expireDue.Load(), now)
}

// RequestLookup makes the sweeper look up a bucket's first index entries.
func (s *Schedule) RequestLookup(b kv.Bucket) {
	lowerDueTime(&s.buckets[b].expireDue, store.DueNow)
	lowerDueTime(&s.buckets[b].purgeDue, store.DueNow)
}

// RequestPurge makes the sweeper purge a bucket without delay.
func (s *Schedule) RequestPurge(b kv.Bucket) {
	sched := &s.buckets[b]
	sched.purgeAfter.Store(0)
	lowerDueTime(&sched.purgeDue, store.DueNow)
	s.wake.Notify()
}

// lowerDueTime lowers v to at most to.
func lowerDueTime(v *atomic.Int64, to int64) {
	for {
		old := v.Load()
		isLowEnough := old != store.NeverDue && old <= to
		if isLowEnough || v.CompareAndSwap(old, to) {
			return
		}
	}
}

// isDue reports whether a due time has come. store.DueNow is due however low now is.
func isDue(due, now int64) bool { return due != store.NeverDue && due <= max(now, store.DueNow) }

// DelayPurge delays the next purge of a bucket that another replica has just purged. Only one replica
// then does the work, as long as it keeps up.
func (s *Schedule) DelayPurge(b kv.Bucket) {
	sched := &s.buckets[b]
	if old := sched.purgeAfter.Load(); !sched.hasRemainder.Load() {
		delayed := min(s.now()+int64(minSweepBackoff+2*maxSweepPeriod), sched.lastPurge.Load()+int64(maxSweepBackoff))
		sched.purgeAfter.CompareAndSwap(old, max(old, delayed))
	}
}

// PendingTombstones returns the number of always-writable tombstones and retry entries (causal.Retry) that were
// waiting for a watermark at the bucket's last sweep.
func (s *Schedule) PendingTombstones(b kv.Bucket) int64 {
	return s.buckets[b].pendingTombstones.Load()
}

// MaxTombstoneCounter returns the highest counter that the pending tombstones wait for. It can be hours
// ahead of the clock, because a restarted node skips all counters that it may have used.
func (s *Schedule) MaxTombstoneCounter(b kv.Bucket) uint64 {
	return s.buckets[b].maxTombstoneCounter.Load()
}

// hidingEpoch returns the epoch of the last flush or consistency mode change. Both leave hidden
// records behind, and only a scan finds them all.
func hidingEpoch(top *topology.View) uint32 {
	return uint32(max(top.LastFlushEpoch(), top.ModeEpoch))
}

func (s *Schedule) needsScan(b kv.Bucket) bool {
	return s.buckets[b].scannedEpoch.Load() != hidingEpoch(s.topology())
}

func (s *Schedule) hasDueIndex(b kv.Bucket) bool {
	index, ok := s.engine.(store.PersistentDueIndex)
	return !ok || index.HasDueIndex(b)
}

// saveSweptEpoch persists whether any bucket needs a scan, so that a restart repeats no finished
// scan.
func (s *Schedule) saveSweptEpoch() error {
	index, ok := s.engine.(store.PersistentDueIndex)
	if !ok {
		return nil
	}
	epoch := hidingEpoch(s.topology())
	for b := range s.buckets {
		if s.buckets[b].scannedEpoch.Load() != epoch || s.scans.Load() > 0 {
			epoch = 0
			break
		}
	}
	if index.SweptEpoch() == kv.Epoch(epoch) {
		return nil
	}
	return index.SetSweptEpoch(kv.Epoch(epoch))
}
