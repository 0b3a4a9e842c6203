package throttle

import (
	"slices"
	"time"

	"unkai/internal/telemetry/latency"
)

// This file measures how much a background copy slows clients down, so that rateController can adjust its rate.

const (
	// decayWindow is the period that the p99 covers, so that a short stall has little effect.
	decayWindow = 4 * time.Second
	// The baseline needs minSamples samples and uses at most maxSamples.
	// A median of fewer samples would follow a burst, and one of more would lag behind a change of the load.
	minSamples, maxSamples = 4, 30
	// During a job, the baseline is at least minJobBaseline, because clients do not notice lower
	// latencies.
	minJobBaseline = 500 * time.Microsecond
	// minScanBaseline replaces minJobBaseline outside jobs, such as for backups and listings. On a
	// small node, the pages of a scan delay a few clients by 10 to 25 ms at any rate. A lower
	// baseline would keep the scan near minRate without helping them.
	minScanBaseline = 25 * time.Millisecond
	// baselineRefreshInterval is how often a sample taken at minRate joins the baseline. Key
	// listings may run forever while the load grows. A job ends, so it keeps its baseline.
	baselineRefreshInterval = 10 * time.Second
)

// latencyTracker compares the p99 latency of one kind of batch with its baseline from before the
// copy.
type latencyTracker struct {
	pending    latency.Distribution // batches that are still too few to evaluate
	pendingFor time.Duration        // the time that pending covers

	baseline     []time.Duration        // the p99 of each baseline sample
	baselineAge  time.Duration          // time since the last baseline sample
	recent       [latency.Slots]float64 // an exponentially decaying histogram
	ratio        float64                // the p99 of recent divided by the baseline; 0 if unknown
	currentRatio float64                // ratio, or that of the latest batches if lower
}

// addSample records a sample that was taken at the given rate. It adds slack to the baseline. It
// returns currentRatio, because a stall that has ended needs no reaction, or 0 if there is no new
// measurement.
// rate is the copy's limit in bytes per second, or 0 if it is unlimited. slack lets repair and the re-creation of
// lost replicas delay clients more than other copies.
func (t *latencyTracker) addSample(s *sample, k latency.BatchKind, rate float64, slack time.Duration) float64 {
	decay := max(0, 1-s.duration.Seconds()/decayWindow.Seconds())
	if !s.copying {
		decay = 0
	}
	for i, n := range s.batches[k] {
		t.pending[i] += n
		t.recent[i] = t.recent[i]*decay + float64(n)
	}
	t.pendingFor += s.duration
	t.baselineAge += s.duration
	if s.batchCount() == 0 && !s.hasInFlight && s.duration >= maxInterval { // the clients have left
		t.ratio, t.currentRatio = 0, 0
	}
	tooFew := t.pending.Count() < minLoadBatches
	if tooFew && t.pendingFor < decayWindow {
		return 0
	}
	latest := t.pending.P99()
	t.pending = latency.Distribution{}
	t.pendingFor = 0
	t.ratio, t.currentRatio = 0, 0
	// A node that had no clients before the copy takes its baseline from the start of the copy.
	noBaseline := len(t.baseline) < minSamples
	startsBaseline := noBaseline && rate > 0
	refreshesBaseline := !s.migrating && rate == minRate && t.baselineAge >= baselineRefreshInterval
	if !tooFew && (!s.copying || startsBaseline || refreshesBaseline) {
		t.addToBaseline(latest)
	}
	if tooFew || noBaseline || !s.copying {
		return 0
	}
	// Use the median, so that a burst before the copy does not raise the baseline.
	median := slices.Sorted(slices.Values(t.baseline))[len(t.baseline)/2]
	minBaseline := minScanBaseline
	if s.migrating {
		minBaseline = minJobBaseline
	}
	baseline := float64(slack + max(minBaseline, median))
	t.ratio = float64(latency.P99(t.recent[:])) / baseline
	t.currentRatio = min(t.ratio, float64(latest)/baseline)
	return t.currentRatio
}

// addToBaseline adds the p99 of a sample, and drops the oldest one beyond maxSamples.
func (t *latencyTracker) addToBaseline(p99 time.Duration) {
	excess := max(0, len(t.baseline)+1-maxSamples)
	t.baseline = append(t.baseline[excess:], p99)
	t.baselineAge = 0
}
