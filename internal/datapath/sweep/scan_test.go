package sweep

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/store"
)

// A restart repeats the scans unless all of them had finished.
func TestRestartRepeatsOnlyUnfinishedScans(t *testing.T) {
	for name, tc := range map[string]struct {
		failingCall string
		wantScans   int
	}{
		"finished":       {"", 0},
		"failed scan":    {"ScanForSweep", numBuckets},
		"refused purge":  {"StartPurge", numBuckets},
		"unsaved result": {"SetSweptEpoch", numBuckets},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.put(0, "key", item(currentEpoch(), 0))
			f.put(testBucket, "old", item(flushedEpoch, 0))
			f.top.Store(nextFlush())
			if got := f.Backlog().Scans; got != numBuckets {
				t.Errorf("after a flush, %d buckets need a scan", got)
			}
			f.onCall = func(c call) error {
				return map[call]error{{tc.failingCall, testBucket}: errInjected}[c]
			}
			f.runFor(time.Second)
			f.restart()
			if got := f.Backlog().Scans; got != tc.wantScans {
				t.Errorf("%s: %d buckets need a scan, want %d", name, got, tc.wantScans)
			}
		})
	}
}

// A flushed record can arrive after the scans, and Reclaim can be scanning its bucket when the node stops.
func TestSweptEpochExcludesRunningScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.runFor(time.Second)
		f.put(testBucket, "old", item(flushedEpoch, 0))
		f.on("ScanForSweep", func() error {
			if f.runFor(time.Second); f.swept != 0 {
				t.Errorf("during a scan, the store counts as swept up to epoch %d", f.swept)
			}
			return nil
		})
		f.mustSweep(testBucket)
		if f.runFor(time.Second); f.swept != f.top.Load().LastFlushEpoch() {
			t.Errorf("after the scan, the store counts as swept up to epoch %d", f.swept)
		}
	})
}

// A scan that fails is repeated after a backoff, and one that succeeds delays no later scan.
func TestScanBackoff(t *testing.T) {
	for _, err := range []error{nil, errInjected} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			put := func() { f.put(testBucket, "old", item(flushedEpoch, 0)) }
			put()
			time.AfterFunc(1500*time.Millisecond, put)
			start, want := time.Now(), map[error]string{nil: "[1s 2s]", errInjected: "[1s 11s]"}[err]
			var times []time.Duration
			f.on("ScanForSweep", func() error {
				times = append(times, time.Since(start).Round(time.Second))
				return err
			})
			if f.runFor(15 * time.Second); fmt.Sprint(times) != want {
				t.Errorf("with the error %v: got scans at %v, want %s", err, times, want)
			}
		})
	}
}

// Scans leave four fifths of the time to clients.
func TestScansPauseBetweenBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.top.Store(nextFlush())
		f.delay("ScanForSweep", 200*time.Millisecond)
		if f.runFor(3500 * time.Millisecond); f.calls["ScanForSweep"] != 3 {
			t.Errorf("got %d scans, want 3", f.calls["ScanForSweep"])
		}
	})
}

// The backfill makes the sweeper look up the entries that its first lookup has missed. It needs no scan.
func TestBackfillSchedulesItsEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(0, "key1", tombstone(currentEpoch()))
		f.put(testBucket, "key2", expiringItem(0))
		f.indexed = 0
		f.restartSwept()
		if got := f.Backlog().Scans; got != numBuckets {
			t.Errorf("%d buckets wait for the backfill", got)
		}
		f.runFor(minSweepBackoff + time.Second)
		if len(f.records) > 0 || f.calls["ScanForSweep"] > 0 {
			t.Errorf("%d records remain after %d scans", len(f.records), f.calls["ScanForSweep"])
		}
	})
}

// volatileEngine is an engine whose due index ends with the process.
type volatileEngine struct{ store.Engine }

// A store without a persistent index scans its buckets at the start, unless it is empty.
func TestStoreWithoutPersistentIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for _, want := range []int{0, numBuckets} {
			f.Schedule = NewSchedule(volatileEngine{f}, f.Schedule.topology)
			if got := f.Backlog().Scans; got != want {
				t.Errorf("with %d records, %d buckets need a scan", len(f.records), got)
			}
			f.put(testBucket, "old", item(flushedEpoch, 0))
			f.addEntry(testBucket, store.DueNow, "stale")
			f.Schedule.RequestLookup(testBucket)
		}
		if f.runFor(time.Second); len(f.records) > 0 || f.Backlog() != (Backlog{}) {
			t.Errorf("%d records remain, and the backlog is %+v", len(f.records), f.Backlog())
		}
	})
}
