package sweep

import (
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

// counterWithLanes returns a counter whose node has restarted before each increment. Its dots follow the given counter.
func counterWithLanes(lanes int, counter uint64) store.Record {
	var r causal.Record
	for range lanes {
		counter += 2
		env := causal.Env{
			MaxValueLen: 30, Epoch: currentEpoch(), Dot: kv.MakeBallot(counter, 1), CompleteSince: counter - 1,
			Clock: register.ClockCounter(flushTime - 1000),
		}
		out, _ := env.Apply(r, &kv.Op{Kind: kv.Increment, Delta: 1, Vivify: true}, nil)
		r = out.Record
	}
	encoded, _ := store.EncodeCausal(&r, nil)
	return encoded
}

// sweepBelow sweeps the test's bucket with a watermark, and returns the number of records that wait for a higher one.
func (f *fixture) sweepBelow(counter uint64) int64 {
	f.watermark = kv.Watermark{Counter: counter, Seat: 9}
	f.Schedule.RequestPurge(testBucket)
	f.mustSweep(testBucket)
	return f.Schedule.PendingTombstones(testBucket)
}

// Only a watermark lets a counter combine its lanes, so one with many lanes must start a watermark round.
func TestCounterWithManyLanesAwaitsWatermark(t *testing.T) {
	f := newFixture(t)
	f.put(testBucket, "cart:few", counterWithLanes(3, 100))
	f.put(testBucket, "cart:many", counterWithLanes(30, 100))
	if pending := f.sweepBelow(1); pending != 1 {
		t.Fatalf("%d records wait, want 1", pending)
	}
	if pending := f.sweepBelow(f.Schedule.MaxTombstoneCounter(testBucket)); pending != 0 {
		t.Errorf("%d records wait after the round", pending)
	}
	if due := store.DueTime(&f.records["cart:many"].Record); due != store.NeverDue {
		t.Errorf("the counter is still due at %d", due)
	}
}

// A restarted node writes with a counter far ahead of the clock, and another node deletes that value. The tombstone
// stays until the watermark covers the value's dot too, so the next watermark must reach it.
func TestTombstoneOfValueAheadOfClockIsPurged(t *testing.T) {
	now := register.ClockCounter(flushTime - 1000)
	env := causal.Env{MaxValueLen: 30, Epoch: currentEpoch(), Dot: kv.MakeBallot(now+1<<32, 1), Clock: now}
	written, _ := env.Apply(causal.Record{}, &kv.Op{Kind: kv.Set, Value: []byte("v")}, nil)
	env.Dot = kv.MakeBallot(now, 2)
	deleted, _ := env.Apply(written.Record, &kv.Op{Kind: kv.Delete}, nil)
	encoded, _ := store.EncodeCausal(&deleted.Record, nil)
	f := newFixture(t)
	f.put(testBucket, "cart:1", encoded)
	if pending := f.sweepBelow(1); pending != 1 {
		t.Fatalf("%d records wait, want 1", pending)
	}
	if f.sweepBelow(f.Schedule.MaxTombstoneCounter(testBucket)); f.records["cart:1"] != nil {
		t.Error("the next watermark has not purged the tombstone")
	}
}

// A node has missed the flush, and may still increment the counter. The removal stays until the next watermark, even if
// the current one is far ahead of the clock.
func TestFlushedCounterAwaitsNextWatermark(t *testing.T) {
	aheadOfClock := register.ClockCounter(flushTime) + 1<<32
	flushed := topologytest.Seal(baseTopology().Flush(), nil)
	f := newFixture(t)
	f.put(testBucket, "cart:1", counterWithLanes(1, aheadOfClock))
	f.top.Store(topologytest.Seal(flushed.ConfirmFlush(flushed.Epoch, 0, lateWrites), nil))
	if pending := f.sweepBelow(aheadOfClock + 100); pending != 1 {
		t.Fatalf("%d records wait, want 1", pending)
	}
	f.expect("cart:1", "deleted")
	if f.sweepBelow(f.Schedule.MaxTombstoneCounter(testBucket)); f.records["cart:1"] != nil {
		t.Error("the next watermark has not purged the counter")
	}
}
