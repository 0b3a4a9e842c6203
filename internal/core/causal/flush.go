package causal

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// A flush (flush_all) removes no always-writable record at once. It starts a new epoch, and the values of earlier
// epochs become invisible. However, a node that has missed the flush still writes with an earlier epoch. This file
// recognizes those late writes, so that they survive. It uses the time of a write and its seat.

// Flush is the last flush that covered a key. It hides the values of earlier epochs, except for the
// late ones. The zero Flush hides nothing.
type Flush struct {
	Epoch kv.Epoch
	Late  LateWrites
}

// LateWrites describes the writes that follow a flush but have an earlier epoch, because their
// coordinators had missed the flush. It is zero if no node did, and the flush then needs no clock.
type LateWrites struct {
	// Seats holds the seats of the nodes that may have missed the flush.
	Seats SeatFilter `json:"seats"`
	// After is a time between the request for the flush and its response, in Unix milliseconds.
	After int64 `json:"after"`
	// AnySeatFrom, if not 0, is the first epoch in which the writes of all other seats may be late too.
	// A delayed flush sets it, because no client waits until the nodes have confirmed such a flush.
	// The epoch is high enough to exclude the values that earlier flushes have removed.
	AnySeatFrom kv.Epoch `json:"any_seat_from,omitempty"`
	// Bounds keeps the values that earlier flushes have removed from counting as late after the time has
	// stepped back. It covers all of Seats from feature level 8, and is empty below that level.
	Bounds SeatBounds `json:"bounds,omitempty"`
}

// IsZero reports whether no write is late.
func (l LateWrites) IsZero() bool { return l.Seats == 0 && l.AnySeatFrom == 0 }

// includesVersion reports whether v is a late write. ValueDot identifies the write that created v's value, and
// writtenAt is the time of that write as a ballot counter.
func (l LateWrites) includesVersion(v *Version) bool {
	isAfter := func(millis int64) bool { return v.writtenAt() > register.ClockCounter(millis) }
	if seat := v.ValueDot.Seat(); l.Seats.Has(seat) {
		// A value that an earlier flush has removed is never late. A write must therefore have the epoch of the last
		// flush that its node confirmed. It must also follow the flushes since, by its epoch or by its time.
		bound := l.Bounds.Find(seat)
		followsEarlierFlushes := v.Epoch >= bound.Epoch && (v.Epoch >= bound.MissedEpoch || isAfter(bound.After))
		return followsEarlierFlushes && isAfter(l.After)
	}
	return l.AnySeatFrom != 0 && v.Epoch >= l.AnySeatFrom && isAfter(l.After)
}

// SeatBound is a lower bound on the future writes of some seats.
type SeatBound struct {
	Seats SeatFilter `json:"seats"`
	Epoch kv.Epoch   `json:"epoch,omitempty"` // Of the last flush that the nodes have confirmed
	After int64      `json:"after,omitempty"` // The highest LateWrites.After of the flushes since
	// MissedEpoch is the epoch of the last of those flushes. After applies only to the writes before it.
	MissedEpoch kv.Epoch `json:"missed_epoch,omitempty"`
}

// SeatBounds is a list of bounds with disjoint seats. It must not be modified.
type SeatBounds []SeatBound

// Find returns the bound of a seat, which is zero if it has none.
func (all SeatBounds) Find(s kv.Seat) SeatBound {
	for _, b := range all {
		if b.Seats.Has(s) {
			return b
		}
	}
	return SeatBound{}
}

// Update returns the list with new bounds for some seats. It ignores the Seats that boundOf returns.
func (all SeatBounds) Update(seats SeatFilter, boundOf func(kv.Seat) SeatBound) (out SeatBounds) {
	for s := range kv.Seat(seatFilterBits) {
		b := all.Find(s)
		if seats.Has(s) {
			b = boundOf(s)
		} else if b.Seats == 0 {
			continue
		}
		i := slices.IndexFunc(out, func(o SeatBound) bool {
			return o.Epoch == b.Epoch && o.After == b.After && o.MissedEpoch == b.MissedEpoch
		})
		if i < 0 {
			i = len(out)
			out = append(out, SeatBound{Epoch: b.Epoch, After: b.After, MissedEpoch: b.MissedEpoch})
		}
		out[i].Seats = out[i].Seats.With(s)
	}
	return out
}

const seatFilterBits = 64

// SeatFilter is a set of seats with a fixed size. It cannot distinguish seats that are equal modulo 64.
// A seat that is wrongly in LateWrites.Seats has its writes ordered against the flush by time, like a seat that
// missed the flush.
type SeatFilter uint64

// With returns f with s added.
func (f SeatFilter) With(s kv.Seat) SeatFilter { return f | 1<<(s%seatFilterBits) }

// Has reports whether s may have been added.
func (f SeatFilter) Has(s kv.Seat) bool { return f.With(s) == f }

// Hides reports whether the flush has removed the value of v.
func (f Flush) Hides(v *Version) bool {
	return v.Epoch < f.Epoch && !f.Late.includesVersion(v)
}
