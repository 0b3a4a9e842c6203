package testenv

import (
	"testing"
	"time"
)

// Overlapping stalls count once, and a stall that has not ended counts too.
func TestStallsAreAddedUp(t *testing.T) {
	start := time.Now()
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	a, b := &probe{interval: 20 * time.Millisecond}, &probe{interval: 200 * time.Millisecond}
	for _, ms := range []int{0, 20, 60, 80, 1100, 1120} { // stalled from 100 to 1100
		a.recordTick(at(ms))
	}
	for _, ms := range []int{0, 200, 1400} { // stalled from 400 to 1400
		b.recordTick(at(ms))
	}
	stalls := &Stalls{[]*probe{a, b}}
	for _, c := range []struct{ from, until, want int }{
		{0, 1130, 1030}, {0, 1500, 1400}, {500, 1000, 500}, {1200, 1300, 100}, {0, 100, 0},
	} {
		if got := stalls.Between(at(c.from), at(c.until)); got != time.Duration(c.want)*time.Millisecond {
			t.Errorf("from %d to %d: stalled for %v, want %d ms", c.from, c.until, got, c.want)
		}
	}
}
