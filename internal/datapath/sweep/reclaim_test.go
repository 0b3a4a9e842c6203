package sweep

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// reclaim calls Reclaim for a write that never fits. It returns the number of retries and the duration.
func (f *fixture) reclaim() (retries int, elapsed time.Duration) {
	start := time.Now()
	f.Reclaim(func() bool {
		if retries++; retries > 100 {
			f.t.Fatal("Reclaim does not end")
		}
		return false
	})
	return retries, time.Since(start)
}

// Reclaim removes all garbage at once, and retries the write only if it has removed something.
func TestReclaimRemovesEachKindOfGarbage(t *testing.T) {
	var cases []recordCase
	synctest.Test(t, func(*testing.T) { cases = recordCases() })
	for _, tc := range cases {
		synctest.Test(t, func(t *testing.T) {
			f := tc.newFixture(t, written)
			time.Sleep(10 * time.Second)
			retries, elapsed := f.reclaim()
			if got := f.describe(tc.key); got != tc.want || elapsed != 0 || len(f.reported) > 0 {
				t.Errorf("%s: got %s after %v, and the errors %v", tc.name, got, elapsed, f.reported)
			}
			if mustRetry := tc.want == "none" || tc.name == "expired value"; mustRetry && retries == 0 {
				t.Errorf("%s: the write was not retried", tc.name)
			}
		})
	}
}

// A write is retried only within reclaimTimeout of a removal, which another goroutine may have made.
func TestReclaimRetriesOnlyAfterRecentRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		expectRetries := func(when string, want int) {
			if got, elapsed := f.reclaim(); got != want || elapsed != 0 {
				t.Errorf("%s: got %d retries in %v, want %d", when, got, elapsed, want)
			}
		}
		expectRetries("at the start", 0)
		f.block(PurgeBlocker{BlockedByStaleReplica, 2})
		f.put(testBucket, "key", expiringItem(0))
		f.canExpire = func(string) bool { return false }
		f.put(testBucket, "promise", store.Record{Promise: 1})
		f.on("PurgeRecords", func() error { return errInjected })
		expectRetries("after failed removals", 0)
		delete(f.records, "promise")
		f.canExpire = func(string) bool { return true }
		f.on("", nil)
		f.mustSweep(testBucket)
		time.Sleep(reclaimTimeout - 1)
		f.mustSweep(testBucket)
		expectRetries("soon after a removal", 1)
		time.Sleep(time.Nanosecond)
		expectRetries("long after a removal", 0)
	})
}

// Each call resumes after the buckets of the last step, so new garbage in the first buckets starves no other.
func TestReclaimTakesBucketsInTurn(t *testing.T) {
	for prefix, perStep := range map[string]int{"key": maxSweepWorkers, "expired": maxSweepWorkers, "old": 1} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			rec := map[string]store.Record{
				"key": tombstone(currentEpoch()), "expired": expiringItem(0), "old": item(flushedEpoch, 0),
			}[prefix]
			for step := range 2 {
				for b := range kv.Bucket(numBuckets) {
					f.put(b, fmt.Sprint(prefix, b), rec)
				}
				f.Reclaim(func() bool { return true })
				for b := range numBuckets {
					if got := f.describe(fmt.Sprint(prefix, b)); (got == "none") != (b/perStep == step) {
						t.Errorf("%s, step %d: bucket %d has %s", prefix, step, b, got)
					}
				}
			}
		})
	}
}

// A scan is a step of its own, so that it delays no cheaper work that precedes it.
func TestReclaimPurgesBeforeLaterScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(0, "key", tombstone(currentEpoch()))
		f.put(1, "old", item(flushedEpoch, 0))
		f.Reclaim(func() bool { return true })
		f.expect("key", "none")
		f.expect("old", "item")
	})
}

// Reclaim reports a failure, and leaves the repetition to the background loops.
func TestReclaimDoesNotRepeatFailedWork(t *testing.T) {
	for _, tc := range []struct{ key, call string }{
		{"old", "ScanForSweep"}, {"old", "StartPurge"}, {"key", "Sync"}, {"key", "CheckPurge"}, {"expired", "Head"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.put(testBucket, tc.key, map[string]store.Record{
				"key": tombstone(currentEpoch()), "expired": expiringItem(0), "old": item(flushedEpoch, 0),
			}[tc.key])
			f.on(tc.call, func() error {
				time.Sleep(time.Millisecond)
				return errInjected
			})
			if tc.key == "key" { // It makes Reclaim choose the bucket again
				f.put(testBucket, "soon", expiringItem(time.Millisecond))
			}
			f.reclaim()
			wantCalls := map[bool]int{false: 1, true: 2}[tc.call == "StartPurge"]
			if f.calls[tc.call] > wantCalls || (len(f.reported) > 0) != (call{name: tc.call}).isReported() {
				t.Errorf("%+v: got the calls %v and the errors %v", tc, f.calls, f.reported)
			}
		})
	}
}

// The client of a slow store gets its result after reclaimTimeout and the running step. The next call continues.
func TestReclaimTimesOut(t *testing.T) {
	for key, slowCall := range map[string]string{"old": "ScanForSweep", "expired": "Expire"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			for b := range kv.Bucket(2) {
				f.put(b, fmt.Sprint(key, b), item(flushedEpoch, in(0)))
			}
			f.delay(slowCall, time.Second)
			if _, elapsed := f.reclaim(); elapsed != time.Second || f.calls["ScanDue"] > 2 || len(f.reported) > 0 {
				t.Errorf("%s: got the calls %v and the errors %v in %v", key, f.calls, f.reported, elapsed)
			}
			f.delay(slowCall, 0)
			if f.reclaim(); len(f.records) > 0 {
				t.Errorf("%s: %d records remain", key, len(f.records))
			}
		})
	}
}

// A background loop may have taken the garbage off the schedule. Reclaim waits for it, up to reclaimTimeout.
func TestReclaimWaitsForOtherGoroutines(t *testing.T) {
	const short = 5*reclaimPollInterval - time.Millisecond
	for _, slowCall := range []string{"CheckPurge", "Expire"} {
		waits := map[time.Duration]time.Duration{short: short + time.Millisecond, time.Minute: reclaimTimeout}
		for delay, want := range waits {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.put(testBucket, "key", map[string]store.Record{
					"CheckPurge": tombstone(currentEpoch()), "Expire": expiringItem(0),
				}[slowCall])
				f.delay(slowCall, delay)
				go func() { _ = f.Sweep(context.Background(), testBucket) }()
				synctest.Wait()
				if retries, elapsed := f.reclaim(); elapsed != want || (retries > 0) != (delay == short) {
					t.Errorf("%s of %v: got %d retries in %v", slowCall, delay, retries, elapsed)
				}
				time.Sleep(delay)
			})
		}
	}
}
