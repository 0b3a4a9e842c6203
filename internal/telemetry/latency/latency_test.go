package latency

import (
	"math"
	"testing"
	"time"
)

func TestBoundsAreInclusive(t *testing.T) {
	var h Histogram
	h.Observe(500*time.Nanosecond, 2)
	h.Observe(time.Millisecond, 3)
	h.Observe(time.Millisecond+time.Microsecond, 1)
	h.Observe(time.Minute, 1)
	var got Snapshot
	got.Add(&h)
	if want := [len(Bounds) + 1]uint64{0: 2, 3: 3, 4: 1, len(Bounds): 1}; got.Counts != want || got.Count() != 7 {
		t.Errorf("got counts %v, want %v", got.Counts, want)
	}
	if want := 60.004002; math.Abs(got.Seconds-want) > 1e-9 {
		t.Errorf("got a sum of %v, want %v", got.Seconds, want)
	}
}
