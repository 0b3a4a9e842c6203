package distance

import (
	"math/rand/v2"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
)

func microseconds(trips ...int) func(kv.NodeID) time.Duration {
	return func(id kv.NodeID) time.Duration { return time.Duration(trips[id-1]) * time.Microsecond }
}

var ids = []kv.NodeID{1, 2, 3}

func TestNearest(t *testing.T) {
	for _, c := range []struct {
		name             string
		trips            []int
		candidates, want quorum.Mask
	}{
		{"own zone", []int{20_000, 200, 60_000}, 0b111, 0b010},
		{"nearest other zone", []int{20_000, 200, 60_000}, 0b101, 0b001},
		{"60 ms is nearer than 70 ms", []int{70_000, 60_000, 200}, 0b011, 0b010},
		{"loaded data center", []int{80, 2_900, 700}, 0b111, 0b111},
		{"jitter on long links", []int{200_000, 212_000, 250_000}, 0b111, 0b011},
		{"unknown counts as near", []int{0, 300, 20_000}, 0b111, 0b011},
		{"no candidate", []int{1, 1, 1}, 0, 0},
	} {
		if got := Nearest(ids, c.candidates, microseconds(c.trips...)); got != c.want {
			t.Errorf("%s: got %03b, want %03b", c.name, got, c.want)
		}
	}
}

// The keys of one bucket share the high or the low bits of their hashes.
func TestPickByHashIsEven(t *testing.T) {
	const keys, candidates = 30_000, quorum.Mask(0b10110)
	rng := rand.New(rand.NewPCG(1, 2))
	for _, varying := range []uint64{1<<48 - 1, (1<<48 - 1) << 16} {
		var picks [5]int
		for range keys {
			picks[PickByHash(candidates, rng.Uint64()&varying)]++
		}
		for i, n := range picks {
			if share := float64(n) / (keys / 3); candidates.Has(i) != (share > 0.97 && share < 1.03) {
				t.Errorf("bits %x: picks are %v", varying, picks)
			}
		}
	}
	if got := PickByHash(0, 1); got != -1 {
		t.Errorf("picked %d of no candidates", got)
	}
}

func TestPickSuccessorFormsCycle(t *testing.T) {
	ids := []kv.NodeID{70, 5, 30}
	for self, want := range []int{1, 2, 0} {
		if got := PickSuccessor(ids, quorum.FirstN(3)&^quorum.Mask(0).With(self), ids[self]); got != want {
			t.Errorf("member %d picked %d, want %d", self, got, want)
		}
	}
}

func TestChoiceDoesNotAllocate(t *testing.T) {
	roundTrip := microseconds(100, 200, 20_000)
	if n := testing.AllocsPerRun(10, func() { PickByHash(Nearest(ids, 0b111, roundTrip), 7) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
