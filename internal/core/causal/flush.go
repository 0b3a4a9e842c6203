package causal

import (
	"unkai"
	"unkai/internal/core/register"
)

// Flush is the last flush that covered a key. It hides the values of earlier epochs, except for the
// late ones. The zero Flush hides nothing.
type Flush struct {
	Epoch unkai.Epoch
	Late  LateWrites
}

// LateWrites describes the writes that follow a flush but have an earlier epoch, because their
// coordinators had missed the flush. It is zero if no node did, and the flush then needs no clock.
type LateWrites struct {
	Seats SeatFilter `json:"seats"`
	// After is a time between the request for the flush and its response, in Unix milliseconds.
	After int64 `json:"after"`
	// AnySeatFrom, if not 0, is the first epoch in which the writes of all other seats may be late too.
	AnySeatFrom unkai.Epoch `json:"any_seat_from,omitempty"`
}

// IsZero reports whether no write is late.
func (l LateWrites) IsZero() bool { return l.Seats == 0 && l.AnySeatFrom == 0 }

func (l LateWrites) includesVersion(v *Version) bool {
	mayBeLate := l.Seats.Has(v.ValueDot.Seat()) || l.AnySeatFrom != 0 && v.Epoch >= l.AnySeatFrom
	return mayBeLate && v.writtenAt() > register.ClockCounter(l.After)
}

// SeatFilter is a set of seats with a fixed size. It cannot distinguish seats that are equal modulo 64.
type SeatFilter uint64

// With returns f with s added.
func (f SeatFilter) With(s unkai.Seat) SeatFilter { return f | 1<<(s%64) }

// Has reports whether s may have been added.
func (f SeatFilter) Has(s unkai.Seat) bool { return f.With(s) == f }

// Hides reports whether the flush has removed the value of v.
func (f Flush) Hides(v *Version) bool {
	return v.Epoch < f.Epoch && !f.Late.includesVersion(v)
}
