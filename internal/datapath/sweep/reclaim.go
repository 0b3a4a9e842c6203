package sweep

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

const (
	// reclaimTimeout limits how long a rejected write waits for the sweeper. It is well below the default
	// request timeout, so that the client still gets the result.
	reclaimTimeout = 500 * time.Millisecond
	// reclaimPollInterval is how often it retries while only other goroutines remove records.
	reclaimPollInterval = 2 * time.Millisecond
)

// Reclaim frees space for writes that the full store has rejected. It removes expired, deleted and
// flushed records in small steps. It calls retry after each step, if a record was removed recently. It returns
// when retry reports success, nothing is left to remove, or reclaimTimeout has passed.
// A write that is still rejected then fails. Reclaim runs on the writer's goroutine, alongside the background
// loops.
func (s *Sweeper) Reclaim(retry func() (succeeded bool)) {
	ctx, cancel := context.WithTimeout(context.Background(), reclaimTimeout)
	defer cancel()
	for ctx.Err() == nil {
		worked := s.reclaimSome(ctx)
		// Another goroutine may have taken the due buckets off the schedule.
		othersRunning := !worked && s.running.Load() > 0
		if othersRunning && wait.Sleep(ctx, reclaimPollInterval) != nil {
			return
		}
		last := s.lastRemoval.Load()
		removedRecently := last != 0 && s.Schedule.now()-last < int64(reclaimTimeout)
		if removedRecently && retry() {
			return
		}
		if !worked && !othersRunning {
			return
		}
	}
}

// reclaimSome sweeps the next few buckets that have records to remove, and reports whether there were any.
// It ignores the pauses of the background loops and the delay between a bucket's purges (purgeAfter). It does not
// repeat a scan or a purge that left records behind, and it respects the backoff of expiration (expireAfter).
func (s *Sweeper) reclaimSome(ctx context.Context) bool {
	// Due times are in Unix milliseconds (s.Now). Schedule.now is a monotonic clock in nanoseconds.
	now, report := s.Now(), s.errorReporter(ctx)
	mayPurge := func(b kv.Bucket) bool {
		sched := &s.Schedule.buckets[b]
		return isDue(sched.purgeDue.Load(), now) && !sched.hasRemainder.Load()
	}
	var expiring, chosen []kv.Bucket
	total, first := len(s.Schedule.buckets), int(s.reclaimCursor.Load())
	for i := 0; i < total && len(chosen) < maxSweepWorkers; i++ {
		b := kv.Bucket((first + i) % total)
		switch {
		case len(chosen) == 0 && s.Schedule.needsScan(b) && !s.Schedule.buckets[b].scanFailed.Load():
			s.reclaimCursor.Store(uint32(b) + 1)
			report(b, s.scanBucket(ctx, b))
			return true
		case s.isReadyToExpire(b, now):
			expiring = append(expiring, b)
			chosen = append(chosen, b)
		case mayPurge(b):
			chosen = append(chosen, b)
		}
	}
	if len(chosen) == 0 {
		return false
	}
	s.reclaimCursor.Store(uint32(chosen[len(chosen)-1]) + 1)
	// The cycle starts with the maximum number of workers, so the age of the backlog (oldest) has no effect.
	cycle := expiryCycle{Sweeper: s, onError: report, minWorkers: maxSweepWorkers, oldest: new(atomic.Int64)}
	cycle.expireBuckets(ctx, expiring)
	forEachBucket(chosen, func(b kv.Bucket) {
		if ctx.Err() == nil && mayPurge(b) {
			report(b, s.purgeBucket(ctx, b))
		}
	})
	return true
}
