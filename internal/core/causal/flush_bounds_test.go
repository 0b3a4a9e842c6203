package causal_test

import (
	"math/rand/v2"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

func TestFlushSparesOnlyLateWrites(t *testing.T) {
	const tick, hour, otherSeat = 16, 3_600_000, lateSeat + 1 // A tick is the resolution of a write's time
	missed := missedFlush.Late
	withBound := func(b causal.SeatBound) causal.LateWrites {
		b.Seats = missed.Seats
		return causal.LateWrites{Seats: missed.Seats, After: flushTime, Bounds: causal.SeatBounds{b}}
	}
	confirmed := withBound(causal.SeatBound{Epoch: 3})
	// The node has also missed the flush of epoch 3, while the time was an hour ahead.
	missedTwice := withBound(causal.SeatBound{After: flushTime + hour, MissedEpoch: 3})
	delayed := causal.LateWrites{After: flushTime, AnySeatFrom: 3}
	for _, c := range []struct {
		name     string
		late     causal.LateWrites
		seat     kv.Seat
		epoch    kv.Epoch
		millis   int64 // After the flush
		survives bool
	}{
		{"the epoch of the flush", causal.LateWrites{}, otherSeat, 5, -hour, true},
		{"no node has missed the flush", causal.LateWrites{}, lateSeat, 4, hour, false},
		{"another node has missed it", missed, otherSeat, 4, hour, false},
		{"at the time of the flush", missed, lateSeat, 4, 0, false},
		{"after the flush", missed, lateSeat, 4, tick, true},
		{"before a confirmed flush", confirmed, lateSeat, 2, hour, false},
		{"after a confirmed flush", confirmed, lateSeat, 3, tick, true},
		{"before the first missed flush", missedTwice, lateSeat, 2, hour, false},
		{"after both missed flushes", missedTwice, lateSeat, 2, hour + tick, true},
		{"in the epoch of the first missed flush", missedTwice, lateSeat, 3, tick, true},
		{"at the time of a delayed flush", delayed, otherSeat, 3, 0, false},
		{"after a delayed flush", delayed, otherSeat, 3, tick, true},
		{"removed before a delayed flush", delayed, otherSeat, 2, hour, false},
	} {
		dot := kv.MakeBallot(register.ClockCounter(flushTime+c.millis), c.seat)
		v := causal.Version{Dot: dot, ValueDot: dot, Epoch: c.epoch}
		if isHidden := (causal.Flush{Epoch: 5, Late: c.late}).Hides(&v); isHidden == c.survives {
			t.Errorf("%s: the write is hidden: %t", c.name, isHidden)
		}
		if got, want := c.late.IsZero(), c.late.After == 0; got != want {
			t.Errorf("%s: IsZero is %t", c.name, got)
		}
	}
}

// The reference model is a map from seat to bound. Seats with equal bounds share an entry.
func TestSeatBoundsKeepLastBoundOfEachSeat(t *testing.T) {
	const seats = 8
	rng := rand.New(rand.NewPCG(1, 0))
	var bounds causal.SeatBounds
	model := map[kv.Seat]causal.SeatBound{}
	for range 100 {
		updated := causal.SeatFilter(rng.Uint64N(1<<seats) & rng.Uint64())
		next := map[kv.Seat]causal.SeatBound{}
		for s := range kv.Seat(seats) {
			next[s] = causal.SeatBound{
				Epoch: kv.Epoch(rng.IntN(2)), After: rng.Int64N(2), MissedEpoch: kv.Epoch(rng.IntN(2)),
			}
			if updated.Has(s) {
				model[s] = next[s]
			}
		}
		bounds = bounds.Update(updated, func(s kv.Seat) causal.SeatBound { return next[s] })
		sharing := map[causal.SeatBound]causal.SeatFilter{}
		for s, b := range model {
			sharing[b] = sharing[b].With(s)
		}
		for s := range kv.Seat(seats + 1) {
			want, ok := model[s]
			if ok {
				want.Seats = sharing[want]
			}
			if got := bounds.Find(s); got != want {
				t.Fatalf("seat %d has the bound %+v, want %+v", s, got, want)
			}
		}
	}
}
