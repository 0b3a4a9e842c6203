package topology

import (
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// A flushStep returns the next topology. The first step of a test starts epoch 11.
type flushStep func(t *testing.T, top *Topology) Topology

// millisAt converts the times of these tests, which are in seconds, to Unix milliseconds.
func millisAt(seconds int64) int64 { return 1_800_000_000_000 + 1000*seconds }

func seatFilterOf(seats ...kv.Seat) (f causal.SeatFilter) {
	for _, s := range seats {
		f = f.With(s)
	}
	return f
}

// flushWith flushes a prefix, or all keys if the prefix is empty.
func flushWith(prefix string, late causal.LateWrites) flushStep {
	return func(t *testing.T, top *Topology) Topology {
		next := top.Flush()
		if prefix != "" {
			next = must(t)(top.FlushKeys(FlushScope{Prefix: []byte(prefix)}, 0))
		}
		top.AddLateWrites(&next, next.Epoch, late)
		return next
	}
}

func immediateFlush(prefix string, at int64, missed ...kv.Seat) flushStep {
	return flushWith(prefix, causal.LateWrites{Seats: seatFilterOf(missed...), After: millisAt(at)})
}

func delayedFlush(prefix string, at int64) flushStep {
	return flushWith(prefix, causal.LateWrites{AnySeatFrom: 1, After: millisAt(at)})
}

// confirmation confirms the flush of an epoch for one seat. The missed seats write late after time 100.
func confirmation(epoch kv.Epoch, informed kv.Seat, missed ...kv.Seat) flushStep {
	return func(_ *testing.T, top *Topology) Topology {
		late := causal.LateWrites{Seats: seatFilterOf(missed...), After: millisAt(100)}
		return top.ConfirmFlush(epoch, seatFilterOf(informed), late)
	}
}

// runFlushes applies the steps to a cluster in which only the keys with the prefix "s" are strong.
func runFlushes(t *testing.T, steps ...flushStep) *Topology {
	first := clusterOf(3, "123")
	first.Namespaces = []Namespace{withPrefix("", eventualNamespace), withPrefix("s", strongNamespace)}
	top := sealed(t, first)
	for _, step := range steps {
		top = sealed(t, step(t, top))
	}
	return top
}

type timedWrite struct {
	key   string
	seat  kv.Seat
	epoch kv.Epoch
	at    int64
}

func (w timedWrite) isHidden(top *Topology) bool {
	dot := kv.MakeBallot(register.ClockCounter(millisAt(w.at)), w.seat)
	return top.FlushOf([]byte(w.key)).Hides(&causal.Version{ValueDot: dot, Epoch: w.epoch})
}

// A flush spares the later writes of the seats that may have missed it. It never restores a value that an earlier
// flush has removed, even if the time has stepped back.
func TestFlushSparesOnlyLateWrites(t *testing.T) {
	type steps = []flushStep
	type writes = []timedWrite
	for name, test := range map[string]struct {
		steps           steps
		visible, hidden writes
	}{
		"all keys": {
			steps{immediateFlush("", 100, 2)},
			writes{{"a", 2, 10, 101}}, writes{{"a", 2, 10, 100}, {"a", 1, 10, 101}},
		},
		"prefix": {
			steps{immediateFlush("a", 100, 2)},
			writes{{"a", 2, 10, 101}, {"b", 1, 10, 1}}, writes{{"a", 2, 10, 100}, {"a", 1, 10, 101}},
		},
		"strong keys": {
			steps{immediateFlush("s", 100, 2)},
			nil, writes{{"s", 2, 10, 101}},
		},
		"only the second flush was missed": {
			steps{immediateFlush("a", 50), immediateFlush("b", 100, 2)},
			writes{{"b", 2, 10, 101}}, writes{{"a", 2, 10, 101}},
		},
		"amended by the confirmation": {
			steps{immediateFlush("a", 50), confirmation(11, 1, 2)},
			writes{{"a", 2, 10, 101}}, writes{{"a", 1, 10, 101}},
		},
		"after a confirmed flush": {
			steps{immediateFlush("", 500), confirmation(11, 2), immediateFlush("", 100, 2)},
			writes{{"a", 2, 11, 400}}, writes{{"a", 2, 10, 400}, {"a", 2, 10, 600}},
		},
		"after a missed flush": {
			steps{immediateFlush("", 500, 2), immediateFlush("", 100, 2)},
			writes{{"a", 2, 11, 400}, {"a", 2, 10, 600}}, writes{{"a", 2, 10, 400}},
		},
		"after a flush that another seat missed": {
			steps{immediateFlush("a", 500, 3), immediateFlush("b", 100, 2)},
			writes{{"b", 2, 10, 400}}, nil,
		},
		"after the confirmation of only the first flush": {
			steps{
				immediateFlush("a", 50), immediateFlush("b", 500, 2), confirmation(11, 2), immediateFlush("", 100, 2),
			},
			writes{{"b", 2, 11, 600}}, writes{{"b", 2, 11, 400}},
		},
		"after a delayed flush": {
			steps{delayedFlush("", 500), immediateFlush("", 100, 2)},
			writes{{"a", 2, 10, 600}}, writes{{"a", 2, 10, 400}},
		},
		"delayed": {
			steps{delayedFlush("", 100)},
			writes{{"a", 1, 10, 101}, {"a", 2, 10, 101}}, writes{{"a", 1, 10, 100}},
		},
		"delayed, after an immediate flush": {
			steps{immediateFlush("", 50, 2), delayedFlush("", 100)},
			writes{{"a", 1, 11, 200}, {"a", 2, 10, 200}}, writes{{"a", 1, 10, 200}},
		},
		"delayed twice at the same time": {
			steps{delayedFlush("", 100), delayedFlush("", 100)},
			writes{{"a", 1, 10, 200}}, nil,
		},
		"delayed twice, and the time steps back": {
			steps{delayedFlush("", 500), delayedFlush("", 100)},
			writes{{"a", 1, 11, 400}}, writes{{"a", 1, 10, 400}},
		},
		"delayed, after the flush of a longer prefix": {
			steps{immediateFlush("ab", 50), delayedFlush("a", 100)},
			writes{{"ab", 1, 11, 200}}, writes{{"ab", 1, 10, 200}},
		},
		"delayed, after the flush of another prefix": {
			steps{immediateFlush("b", 50), delayedFlush("a", 100)},
			writes{{"a", 1, 10, 200}}, nil,
		},
	} {
		top := runFlushes(t, test.steps...)
		for _, w := range test.visible {
			if w.isHidden(top) {
				t.Errorf("%s: %+v is hidden", name, w)
			}
		}
		for _, w := range test.hidden {
			if !w.isHidden(top) {
				t.Errorf("%s: %+v is visible", name, w)
			}
		}
	}
}
