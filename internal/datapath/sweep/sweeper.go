// Package sweep garbage-collects records. A replica reports its writes to a Schedule, and
// Sweeper.Run runs three loops:
//
//   - runExpiry turns expired items into tombstones.
//   - runPurges purges tombstones that all replicas cover, and records that hold only a promise.
//   - runScans reads whole buckets once after a flush or a mode change, and backfills the due index.
//
// The first two read only the records that the store's due index lists. Each of them runs up to maxSweepWorkers
// chunks at a time. Sweeper.Reclaim does the same work on a client's goroutine, so two sweeps of one bucket can
// overlap.
//
// # Terms
//
//   - Package store defines purges and the due index. An item is due when it expires. A tombstone is due at once
//     (store.DueNow). An entry of the index is stale if its record is now due at another time.
//   - Another replica covers a tombstone if it has confirmed the purge ([register.State.ConfirmsPurge]).
//   - A record is hidden if a flush or a change of consistency mode has made it invisible.
//   - A chunk is the records that one worker expires or purges together.
//   - A pass is one sweep of one bucket (purge.go). A cycle is one iteration of a loop over all buckets.
//   - expire.go defines a bucket's followers, and blockers.go the blockers of a purge. The [Backlog] shows how far the
//     sweeper is behind. Package replica defines leftovers.
//
// # Why a purge is safe
//
// Let T be the tombstone of a strong key, with the ballot t. A replica purges T when every other replica has just
// confirmed that it durably holds T, or that it has no record of the key and a minimum ballot or promise of at
// least t. The bucket must not be migrating, and all replicas must be in its current epoch. The purge applies only
// if the record is still T, and raises the bucket's minimum ballot to the record's promise in the same write.
//
// Invariant: once one replica has purged T, no replica holds or will accept anything older than T for that key. The
// confirmations establish this for all replicas, so the others may purge T without collecting their own. It keeps
// holding because a record can only be replaced by a later one, purged by this rule, or lost with its disk, which
// starts a new epoch. The minimum ballot rejects a delayed accept or repair, and a power failure that undoes the
// purge leaves T in place.
//
// A later record is no confirmation, so T then stays until a write or repair replaces it. Two kinds of record need
// no confirmation: the minimum ballot covers one that holds only a promise, and every replica in the bucket's epoch
// knows that a flushed one is gone.
//
// A missing record does not prove that a proposal has failed, because its value may have been chosen, deleted and
// purged. A replica without a record therefore returns its minimum ballot with its promise, and package round
// treats the proposal as in doubt if that covers it.
package sweep

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/pace"
	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/store"
)

// MaxPurgedCounter limits the counter of a bucket's minimum ballot to three quarters of the range.
// A purge raises the minimum ballot to a strong record's promise, so a record above this limit is kept.
// A minimum ballot never decreases and is copied with the bucket, so one near the end of the range
// would leave no ballots for new keys. A lower limit is unsafe, because a busy key's counter can run
// ahead of every clock. See docs/reference/LIMITS.md for the time to reach it.
const MaxPurgedCounter = 3 << 46

// Replica makes the sweeper's changes, because they need the key locks and the Merkle trees.
// replica.Local implements and documents it.
type Replica interface {
	PurgeRecords(kv.Bucket, []Tombstone) (purged int, started bool, err error)
	TrimRecord(b kv.Bucket, hash uint64, key []byte, flush causal.Flush) bool
	CheckRecord(b kv.Bucket, hash uint64, key []byte)
	ScanForSweep(kv.Bucket) iter.Seq2[store.Entry, error]
	Sync() error
}

// Sweeper sweeps one replica. Set its fields before use.
type Sweeper struct {
	Replica  Replica
	Schedule *Schedule
	// Expire reads the given non-empty keys through the coordinator, which replaces expired items
	// with tombstones. It is called concurrently.
	Expire func(keys [][]byte)
	// ShouldExpire reports whether this node is responsible for expiring a bucket's items. Nil
	// means true.
	ShouldExpire func(kv.Bucket) bool
	// ShouldTakeOver reports whether the responsible node may lack some of a bucket's items. This node
	// then expires those that are overdue by followerDelay. Nil means false.
	ShouldTakeOver func(kv.Bucket) bool
	// CheckPurge returns, for each tombstone, what blocks its purge, or NotBlocked if all other
	// replicas cover it. See docs/decisions/deletes-and-expiration.md.
	CheckPurge func(ctx context.Context, b kv.Bucket, tombstones []Tombstone) []PurgeBlocker
	// PurgeOnPeers makes the other replicas purge tombstones that passed CheckPurge in the given
	// epoch of the bucket. If it is nil or fails, each replica purges them in its own sweep.
	PurgeOnPeers func(ctx context.Context, b kv.Bucket, epoch kv.Epoch, tombstones []Tombstone)
	// Peers shows when a replica that has blocked a purge responds again. It may be nil.
	Peers nodestate.Source
	// RefreshTopology fetches the newest topology within a short time, and reports whether it
	// succeeded. It may be nil.
	RefreshTopology func(context.Context) bool
	// Now returns the time in Unix milliseconds.
	Now func() int64
	// OnError is called when the sweep of a bucket fails. The sweep is retried.
	OnError func(kv.Bucket, error)

	blocked        blockedByBucket
	running        atomic.Int32  // Operations in progress that may remove records
	lastRemoval    atomic.Int64  // When a record was last expired or purged, on Schedule's clock
	cycleOldest    atomic.Int64  // Earliest due time in the running cycle of runExpiry, or 0
	confirmedEpoch atomic.Uint32 // The epoch before a successful RefreshTopology
	reclaimCursor  atomic.Uint32 // The bucket after the last one that reclaimSome chose
}

const (
	// These bound the time between the purges of a bucket. It doubles while purges stay blocked,
	// for example by an unreachable replica.
	minSweepBackoff = 10 * time.Second
	maxSweepBackoff = 80 * time.Second

	sweepPollInterval = time.Second // How often each loop looks for due buckets
	sweepChunk        = 256         // Records per call of Expire, CheckPurge or Engine.PurgeAll
	maxSweepWorkers   = 16          // Chunks in flight per loop; they share fsyncs and hide round trips

	// maxSweepPeriod is the pacer's MaxPeriod for expiry and purging, which must keep up with clients.
	maxSweepPeriod = 5 * time.Second
)

// Run sweeps until ctx is done.
func (s *Sweeper) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { s.runExpiry(ctx) })
	// The offsets keep the order of the loops deterministic in the simulation, and are too short
	// to cost an idle node more wakeups.
	const offset = 300 * time.Nanosecond
	if wait.Sleep(ctx, offset) == nil {
		loops.Go(func() { s.runPurges(ctx) })
	}
	if wait.Sleep(ctx, offset) == nil {
		s.runScans(ctx)
	}
	loops.Wait()
}

// Sweep does all the work that is due in one bucket, once.
func (s *Sweeper) Sweep(ctx context.Context, b kv.Bucket) error {
	if s.Schedule.needsScan(b) {
		return s.scanBucket(ctx, b)
	}
	err := s.purgeBucket(ctx, b)
	for more := true; more && err == nil; {
		var mu sync.Mutex
		cycle := expiryCycle{Sweeper: s, minWorkers: 1, oldest: new(atomic.Int64), onError: func(_ kv.Bucket, failure error) {
			mu.Lock()
			defer mu.Unlock()
			err = errors.Join(err, failure)
		}}
		more = cycle.expireBuckets(ctx, []kv.Bucket{b})
	}
	return err
}

// errorReporter returns a function that passes errors to OnError until ctx is done.
func (s *Sweeper) errorReporter(ctx context.Context) func(kv.Bucket, error) {
	return func(b kv.Bucket, err error) {
		if err != nil && ctx.Err() == nil {
			s.OnError(b, err)
		}
	}
}

// pauseAfter returns the pause after a cycle of expiry or purging.
func (s *Sweeper) pauseAfter(worked time.Duration) time.Duration {
	return pace.Pacer{
		IsUrgent:  s.isShortOfSpace(),
		MaxPeriod: maxSweepPeriod,
	}.PauseAfter(worked)
}

// isShortOfSpace reports whether the store is over 85% full.
func (s *Sweeper) isShortOfSpace() bool {
	st := s.Schedule.engine.Stats()
	return st.Full || (st.LimitBytes > 0 && st.UsedBytes > st.LimitBytes/100*85)
}

func (s *Sweeper) recordRemoval() { s.lastRemoval.Store(s.Schedule.now()) }

// Backlog describes how far the sweeper is behind.
type Backlog struct {
	// Expiry is how long ago the oldest item that this node must still expire has expired.
	Expiry time.Duration
	// Purge is the longest time that a bucket has waited for a purge that could have started.
	Purge time.Duration
	// Scans is the number of buckets that wait for a scan or for the backfill of the due index.
	Scans int
}

// Backlog returns the current backlog. It reads nothing from the store.
func (s *Sweeper) Backlog() (backlog Backlog) {
	now, elapsed := s.Now(), s.Schedule.now()
	oldest := now
	if due := s.cycleOldest.Load(); due != 0 {
		oldest = min(oldest, due)
	}
	for i := range s.Schedule.buckets {
		b, sched := kv.Bucket(i), &s.Schedule.buckets[i]
		if due := sched.expireDue.Load(); due > store.MinExpiry && due < oldest && s.shouldExpire(b) {
			oldest = due
		}
		if since := sched.purgeDueSince.Load(); since != 0 {
			backlog.Purge = max(backlog.Purge, time.Duration(elapsed-since))
		}
		if s.Schedule.needsScan(b) || !s.Schedule.hasDueIndex(b) {
			backlog.Scans++
		}
	}
	backlog.Expiry = time.Duration(now-oldest) * time.Millisecond
	return backlog
}

// readDue reads the record of an index entry, without the value if it can. It reports whether the
// entry matches the record. The record aliases buf.
func (s *Sweeper) readDue(
	b kv.Bucket, entry store.DueEntry, buf *[]byte,
) (f store.ReadResult, matches bool, err error) {
	f, err = s.Schedule.engine.Head(b, entry.Hash, entry.Key)
	if err == nil && f.CausalMetaLen > 0 {
		f, *buf, err = s.Schedule.engine.Get(b, entry.Hash, entry.Key, (*buf)[:0], store.NoAccess)
	}
	if errors.Is(err, store.ErrCorrupt) {
		s.Replica.CheckRecord(b, entry.Hash, entry.Key)
	}
	return f, err == nil && store.DueTime(&f.Record) == entry.Due, err
}

// removeStaleDue removes index entries that did not match their records.
func (s *Sweeper) removeStaleDue(b kv.Bucket, entries []store.DueEntry) error {
	if index, ok := s.Schedule.engine.(store.PersistentDueIndex); ok && len(entries) > 0 {
		return index.RemoveStaleDue(b, entries)
	}
	return nil
}
