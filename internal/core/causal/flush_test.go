package causal_test

import (
	"slices"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/register"
)

const (
	flushTime = 1_900_000_000_000 // Unix milliseconds
	lateSeat  = 2
)

var missedFlush = causal.Flush{Epoch: 5, Late: causal.LateWrites{Seats: causal.SeatFilter(0).With(lateSeat), After: flushTime}}

// applyNearFlush applies op some milliseconds after missedFlush. The node of lateSeat has missed that flush.
func applyNearFlush(r causal.Record, seat unkai.Seat, millis int64, op unkai.Op) causal.Record {
	now := flushTime + millis
	dot := unkai.MakeBallot(register.ClockCounter(now+time.Hour.Milliseconds()), seat) // As after a restart
	env := causal.Env{Now: now, Clock: register.ClockCounter(now), MaxValueLen: 30, Dot: dot, Epoch: 1}
	env.WritesLegacy = true
	if seat != lateSeat {
		env.Epoch = missedFlush.Epoch
		env.Flush = missedFlush
	}
	out, _ := env.Apply(r, &op, nil)
	return out.Record
}

func TestCountersAcrossMissedFlush(t *testing.T) {
	zero := unkai.Op{Kind: unkai.Add, Value: []byte("0")}
	incr := func(n uint64) unkai.Op { return unkai.Op{Kind: unkai.Increment, Delta: n} }
	expect := func(name string, r causal.Record, want ...string) {
		t.Helper()
		var got []string
		for _, it := range r.Siblings(nil, missedFlush) {
			got = append(got, string(it.Value))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	current := applyNearFlush(applyNearFlush(causal.Record{}, 1, 1000, zero), 1, 2000, incr(5))
	late := applyNearFlush(applyNearFlush(causal.Record{}, lateSeat, 1000, zero), lateSeat, 2000, incr(20))
	merged := causal.Merge(current, late)
	expect("merged", merged, "25")
	merged = applyNearFlush(merged, 1, 3000, incr(1))
	expect("incremented", merged, "26")
	late = applyNearFlush(late, lateSeat, 4000, incr(300))
	expect("merged again", causal.Merge(merged, late), "326")

	old := applyNearFlush(applyNearFlush(causal.Record{}, lateSeat, -2000, zero), lateSeat, -1000, incr(100))
	expect("flushed", causal.Merge(current, old), "5")
	expect("older than the flush", causal.Merge(current, applyNearFlush(old, lateSeat, 1000, incr(1))), "5", "101")

	reset := applyNearFlush(applyNearFlush(late, lateSeat, 5000, unkai.Op{Kind: unkai.Delete}), lateSeat, 6000, zero)
	expect("reset", causal.Merge(merged, reset), "26", "0")
}

// Counters add up if they have started after the same flush, and after the same delete since that flush.
func TestCounterOriginsAroundFlush(t *testing.T) {
	var unaware causal.Flush
	var absent causal.Record
	withBounds := missedFlush
	withBounds.Late.Bounds = causal.SeatBounds{{Seats: missedFlush.Late.Seats}}
	start := func(r causal.Record, seat unkai.Seat, millis int64, flush causal.Flush) causal.Record {
		return applyAt(r, seat, millis, flush, add("7"), incr(1))
	}
	deletedBefore := applyAt(absent, 3, -1600, unaware, set("x"), del)
	deletedAfter := applyAt(absent, 3, 800, missedFlush, set("x"), del)
	flushed := start(absent, 3, -1600, unaware)
	for _, c := range []struct {
		name   string
		other  causal.Record
		addsUp bool
	}{
		{"a late start", start(absent, lateSeat, 16, unaware), true},
		{"a start at the time of the flush", start(absent, lateSeat, 0, unaware), false},
		{"a late set", applyAt(absent, lateSeat, 1600, unaware, set("7"), incr(1)), false},
		{"a delete before the flush", start(deletedBefore, 3, 1600, missedFlush), true},
		{"a delete after the flush", start(deletedAfter, 3, 1600, missedFlush), false},
		{"an unmarked start after that delete", withoutMarks(start(deletedAfter, 3, 1600, missedFlush)), false},
		{"a start on a flushed counter", start(flushed, 3, 1600, withBounds), true},
	} {
		want := map[bool][]string{true: {"9"}, false: {"8", "8"}}[c.addsUp]
		if got := mergedValues(missedFlush, start(absent, 1, 1600, missedFlush), c.other); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", c.name, got, want)
		}
	}
	if got := mergedValues(unaware, flushed, start(absent, 1, 1600, missedFlush)); len(got) != 2 {
		t.Errorf("a node that has missed the flush reads %q, want siblings", got)
	}
}

// A node misses a flush and increments the flushed counter. That increment counts for the next counter, if the feature
// level lets the flush record what it has removed.
func TestLateIncrementsOfFlushedCounter(t *testing.T) {
	old := applyAt(causal.Record{}, 1, -1600, causal.Flush{}, add("0"), incr(9))
	late := applyAt(old, lateSeat, 1600, causal.Flush{}, incr(5))
	for hasBounds, want := range map[bool][]string{true: {"7"}, false: {"14", "2"}} {
		flush := missedFlush
		if hasBounds {
			flush.Late.Bounds = causal.SeatBounds{{Seats: flush.Late.Seats}}
		}
		// The watermark covers the flushed value, but has not reached the time of the flush.
		watermark := unkai.Watermark{Counter: old.Seen.MaxCounter(), Seat: lateSeat}
		swept, _ := old.Purge(watermark, flush)
		for _, r := range []causal.Record{old, swept} {
			next := applyAt(r, 1, 3200, flush, add("0"), incr(2))
			if got := mergedValues(flush, next, late); !slices.Equal(got, want) {
				t.Errorf("bounds: %t: got %q after %+v, want %q", hasBounds, got, r, want)
			}
		}
	}
}
