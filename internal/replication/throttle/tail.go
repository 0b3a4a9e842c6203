package throttle

import (
	"slices"
	"time"

	"unkai/internal/activity"
)

const (
	// memory is over how long the p99 is taken, so that a short stall is forgiven.
	memory = 4 * time.Second
	// The baseline is taken from so many samples. Nobody minds less than minBaseline.
	minSamples, maxSamples = 4, 30
	minBaseline            = 500 * time.Microsecond
	// renewEvery is how often a sample at the floor counts for the baseline: lists may go on for
	// ever, while the load grows. A job ends, and keeps its baseline.
	renewEvery = 10 * time.Second
)

// tail compares the p99 of one kind of batches with what it was before the copy.
type tail struct {
	fresh  activity.Histogram // too few to be judged yet
	lasted time.Duration      // in how long

	before []time.Duration                // the p99 of the last samples before the copy
	age    time.Duration                  // of the last of them
	recent [activity.LatencySlots]float64 // a tally that decays
	ratio  float64                        // its p99 by the baseline; 0: unknown
}

// add takes in a sample that was taken at a rate. It returns the ratio, or that of the latest
// batches alone if that is lower: a stall that is over needs no answer. 0: there is no news.
func (t *tail) add(s *sample, k activity.BatchKind, rate float64) float64 {
	keep := max(0, 1-s.lasted.Seconds()/memory.Seconds())
	if !s.copying {
		keep = 0
	}
	for i, n := range s.batches[k] {
		t.fresh[i] += n
		t.recent[i] = t.recent[i]*keep + float64(n)
	}
	t.age += s.lasted
	few := t.fresh.Count() < fewBatches
	if t.lasted += s.lasted; few && t.lasted < maxInterval {
		return 0
	}
	latest := t.fresh.P99()
	t.fresh, t.lasted, t.ratio = activity.Histogram{}, 0, 0
	// A node that had no clients before the copy makes do with its beginning.
	unknown := len(t.before) < minSamples
	if !few && (!s.copying || unknown && rate > 0 || !s.job && rate == minRate && t.age >= renewEvery) {
		t.before, t.age = append(t.before[max(0, len(t.before)+1-maxSamples):], latest), 0
	}
	if few || unknown || !s.copying {
		return 0
	}
	// The median, so that a burst before the copy does not count.
	baseline := float64(max(minBaseline, slices.Sorted(slices.Values(t.before))[len(t.before)/2]))
	t.ratio = float64(activity.P99(t.recent[:])) / baseline
	return min(t.ratio, float64(latest)/baseline)
}
