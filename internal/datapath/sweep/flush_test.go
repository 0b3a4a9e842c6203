package sweep

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

const flushTime = 1_800_000_000_000

// lateWrites spares the writes of seat 1 after flushTime.
var lateWrites = causal.LateWrites{Seats: causal.SeatFilter(0).With(1), After: flushTime}

// writtenAt returns a value of currentEpoch from seat 1.
func writtenAt(millis int64) causal.Version {
	return value(register.ClockCounter(millis), currentEpoch(), 0)
}

// A record is obsolete only if none of its versions may have followed the flush.
func TestIsFlushedSparesLateWrites(t *testing.T) {
	flushed := topologytest.Seal(baseTopology().Flush(), nil)
	amended := topologytest.Seal(flushed.ConfirmFlush(flushed.Epoch, 0, lateWrites), nil)
	early, late := writtenAt(flushTime-1000), writtenAt(flushTime+1000)
	undecodable := eventual(writtenAt(flushTime-2000), early)
	undecodable.CausalMeta = undecodable.CausalMeta[:len(undecodable.CausalMeta)-1]
	for name, tc := range map[string]struct {
		record                 store.Record
		wantPlain, wantAmended bool
	}{
		"strong item":             {item(currentEpoch(), 0), true, true},
		"strong item after flush": {item(flushed.Epoch, 0), false, false},
		"value after flush":       {eventual(value(10, flushed.Epoch, 0)), false, false},
		"early value":             {eventual(early), true, true},
		"late value":              {eventual(late), true, false},
		"early and late values":   {eventual(early, late), true, false},
		"delete":                  {eventual(deleted(10)), true, false},
		"undecodable record":      {undecodable, true, false},
	} {
		for top, want := range map[*topology.Topology]bool{flushed: tc.wantPlain, amended: tc.wantAmended} {
			if got := IsFlushed(&top.View, []byte("cart:"), &tc.record); got != want {
				t.Errorf("%s, amended: %t: got %t", name, top == amended, got)
			}
		}
	}
}

// The sweeper drops a flushed value only under a topology that the managers have confirmed. It first waits briefly
// for the amendment of the flush, and asks at most once per pass.
func TestFlushIsConfirmedBeforeValuesAreDropped(t *testing.T) {
	const never, ms = time.Hour, time.Millisecond
	flushed := topologytest.Seal(baseTopology().Flush(), nil)
	confirmed := topologytest.Seal(flushed.ConfirmFlush(flushed.Epoch, causal.SeatFilter(0).With(2),
		causal.LateWrites{}), nil)
	amended := topologytest.Seal(flushed.ConfirmFlush(flushed.Epoch, causal.SeatFilter(0).With(2), lateWrites), nil)
	reflushed := topologytest.Seal(confirmed.Flush(), nil)
	late := writtenAt(flushTime + 1000)
	for name, tc := range map[string]struct {
		version       causal.Version
		confirmAfter  time.Duration
		refreshed     *topology.Topology // Nil if the managers are unreachable
		want          string
		wantRefreshes int
		wantTime      time.Duration
	}{
		"confirmed flush":       {late, 0, confirmed, "deleted", 1, 0},
		"confirmation follows":  {late, 175 * ms, confirmed, "deleted", 1, 200 * ms},
		"no confirmation":       {late, never, flushed, "deleted", 1, maxAmendmentWait},
		"managers have amended": {late, never, amended, "value", 1, maxAmendmentWait},
		"managers have flushed": {late, 0, reflushed, "deleted", 2, maxAmendmentWait},
		"unreachable managers":  {late, never, nil, "value", 1, maxAmendmentWait},
		"value after the flush": {value(200, flushed.Epoch, 0), never, nil, "value", 0, 0},
		"tombstone":             {deleted(200), never, nil, "deleted", 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.putMany(testBucket, "cart:", 3, eventual(tc.version))
			f.top.Store(flushed)
			if tc.confirmAfter == 0 {
				f.top.Store(confirmed)
			} else {
				defer time.AfterFunc(tc.confirmAfter, func() { f.top.Store(confirmed) }).Stop()
			}
			refreshes, start := 0, time.Now()
			f.RefreshTopology = func(context.Context) bool {
				if refreshes++; tc.refreshed != nil {
					f.top.Store(tc.refreshed)
				}
				return tc.refreshed != nil
			}
			f.mustSweep(testBucket)
			got, elapsed := f.describe("cart:10002"), time.Since(start)
			if got != tc.want || refreshes != tc.wantRefreshes || elapsed != tc.wantTime {
				t.Errorf("%s: got %s after %d refreshes and %v", name, got, refreshes, elapsed)
			}
			if tc.refreshed == reflushed { // The first refresh did not confirm the second flush
				f.expect("cart:10000", "value")
			}
			if mustRepeat := tc.refreshed == nil && refreshes > 0; mustRepeat && !f.Schedule.needsScan(testBucket) {
				t.Errorf("%s: the scan is not repeated", name)
			}
		})
	}
}

// A record may come from a replica that has not swept since the flush.
func TestOnlyUnindexedFlushedRecordNeedsScan(t *testing.T) {
	f := newFixture(t)
	for b, rec := range []store.Record{item(currentEpoch(), 0), tombstone(flushedEpoch), item(flushedEpoch, 0)} {
		f.put(kv.Bucket(b), "old", rec)
		if got := f.Backlog().Scans; got != b/2 {
			t.Errorf("after %+v, %d buckets need a scan", rec, got)
		}
	}
}
