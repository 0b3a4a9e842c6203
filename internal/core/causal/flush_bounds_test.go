package causal

import (
	"testing"

	"unkai"
	"unkai/internal/core/register"
)

// A node missed the flush of epoch 5 while the time was an hour ahead. It then missed another flush.
func TestBoundOfMissedFlushSparesLaterEpochs(t *testing.T) {
	const now, hour, seat = 1_800_000_000_000, 3_600_000, 1
	seats := SeatFilter(0).With(seat)
	late := LateWrites{Seats: seats, After: now, Bounds: SeatBounds{{Seats: seats, After: now + hour, MissedEpoch: 5}}}
	for epoch, want := range map[unkai.Epoch]bool{4: false, 5: true} {
		v := Version{ValueDot: unkai.MakeBallot(register.ClockCounter(now+1000), seat), Epoch: epoch}
		if got := late.includesVersion(&v); got != want {
			t.Errorf("a write of epoch %d survives: %t, want %t", epoch, got, want)
		}
	}
}
