package purge_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
)

// A watermark needs two compared rounds, and the promises that confirm each comparison.
func TestWatermarkNeedsTwoConfirmedRounds(t *testing.T) {
	for name, c := range map[string]struct {
		change     func(third *purge.Round)
		isCompared bool // The second round
		want       uint64
	}{
		"two rounds":        {func(*purge.Round) {}, true, 10},
		"same watermark":    {func(r *purge.Round) { r.Watermark.Counter = 20 }, true, 10},
		"no comparison":     {func(*purge.Round) {}, false, 0},
		"lower watermark":   {func(r *purge.Round) { r.Watermark.Counter = 19 }, true, 0},
		"other replicas":    {func(r *purge.Round) { r.Placement++ }, true, 0},
		"restart of a node": {func(r *purge.Round) { r.Promisers = purge.Promisers(0).With(1, 2) }, true, 0},
	} {
		roundAt := func(counter uint64) purge.Round {
			w := kv.Watermark{Counter: counter, Seat: 1}
			return purge.Round{Placement: 1, Watermark: w, Promisers: purge.Promisers(0).With(1, 1)}
		}
		var leader purge.Leader
		leader.OnPromised(roundAt(10))
		leader.OnCompared()
		if got := leader.OnPromised(roundAt(20)); got.Counter != 0 {
			t.Errorf("%s: got the watermark %v after one round", name, got)
		}
		if c.isCompared {
			leader.OnCompared()
		}
		if leader.NeedsPromises(1) != c.isCompared || !leader.NeedsPromises(2) {
			t.Errorf("%s: a round must start exactly after a comparison or a change of the replicas", name)
		}
		third := roundAt(30)
		c.change(&third)
		if got := leader.OnPromised(third); got.Counter != c.want {
			t.Errorf("%s: got the watermark %v, want the counter %d", name, got, c.want)
		}
	}
}
