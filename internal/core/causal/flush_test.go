package causal_test

import (
	"slices"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

const (
	flushTime = 1_900_000_000_000 // Unix milliseconds
	lateSeat  = 2
)

var missedFlush = causal.Flush{Epoch: 5, Late: causal.LateWrites{Seats: causal.SeatFilter(0).With(lateSeat), After: flushTime}}

// applyNearFlush applies op some milliseconds after missedFlush. The node of lateSeat has missed that flush.
func applyNearFlush(r causal.Record, seat kv.Seat, millis int64, op kv.Op) causal.Record {
	now := flushTime + millis
	dot := kv.MakeBallot(register.ClockCounter(now+time.Hour.Milliseconds()), seat) // As after a restart
	env := causal.Env{Now: now, Clock: register.ClockCounter(now), MaxValueLen: 30, Dot: dot, Epoch: 1}
	if seat != lateSeat {
		env.Epoch = missedFlush.Epoch
		env.Flush = missedFlush
	}
	out, _ := env.Apply(r, &op, nil)
	return out.Record
}

func TestCountersAcrossMissedFlush(t *testing.T) {
	zero := kv.Op{Kind: kv.Add, Value: []byte("0")}
	incr := func(n uint64) kv.Op { return kv.Op{Kind: kv.Increment, Delta: n} }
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
	// The flush has not observed the increments of old.
	expect("older than the flush", causal.Merge(current, applyNearFlush(old, lateSeat, 1000, incr(1))), "106")

	reset := applyNearFlush(applyNearFlush(late, lateSeat, 5000, kv.Op{Kind: kv.Delete}), lateSeat, 6000, zero)
	expect("reset", causal.Merge(merged, reset), "6")
}
