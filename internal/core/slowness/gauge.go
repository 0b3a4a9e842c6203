package slowness

import "slices"

// A Detector has one gauge for its own disk, and one for each peer that it measures. Each step compares the
// delay with that of other nodes, and raises or drains a score. The score turns the noisy measurements into
// a stable verdict. docs/decisions/failure-detection.md#slow-nodes gives the reasons.

const (
	// MinDelay is the longest delay that never counts as slow.
	// Fast nodes can differ by outlierFactor without any effect that clients notice.
	MinDelay Millis = 20
	// A delay is an outlier if it also exceeds outlierFactor times that of the other nodes.
	outlierFactor = 4
	// An outlier below spikeDelay counts only after it has lasted for steadyTime. Busy machines
	// produce such delays briefly.
	spikeDelay Millis = 50
	steadyTime Millis = 250

	// A node is slow from slowScore until its score has drained to 0. The score drains drainDivisor
	// times more slowly than it rises, so intermittent faults add up.
	slowScore    Millis = 400
	maxScore     Millis = 1500
	drainDivisor        = 10
	// A node that is slow again within relapseTime starts at maxScore. It may be slow only under its
	// full load.
	relapseTime Millis = 30_000

	// stallDelay is the delay from which a slow node is stalled. A coordinator's call to a replica times
	// out after half of the request timeout, which is this delay by default. A node also remains stalled
	// for this long after the last evidence.
	stallDelay Millis = 1000

	// MaxStep limits the time that one step counts, so that a pause of the observer is no evidence.
	MaxStep Millis = 100
	// peakDecayTime is the time constant with which a peak falls.
	peakDecayTime Millis = 300
)

// noReference means that there is no node to compare with.
const noReference Millis = -1

// gauge accumulates the evidence that one disk or peer is slow.
type gauge struct {
	peak        Millis // The highest recent delay; the Detector maintains it as a reference for other gauges
	outlierTime Millis // For how long the delay has been an outlier
	stallTime   Millis // For how long it has been stallDelay or more
	score       Millis // Rises while the delay is an outlier, up to maxScore
	isSlow      bool
	stallLeft   Millis // For how much longer the node counts as stalled
	relapseLeft Millis // The rest of relapseTime since the node last recovered
}

func decayPeak(peak, delay, elapsed Millis) Millis {
	return max(delay, peak*peakDecayTime/(peakDecayTime+elapsed))
}

// sample is one measurement of a disk or peer. The zero value is no evidence.
type sample struct {
	delay     Millis
	reference Millis // The delay of the other nodes, or noReference
	noise     Millis // The delay that waiting for a CPU explains
	isStale   bool   // Earlier steps have counted this measurement
}

// update applies one step's measurement. requestTimeout is the configured timeout of a client's operation.
func (g *gauge) update(elapsed, requestTimeout Millis, s sample) {
	step := min(elapsed, MaxStep)
	if s.isStale {
		step = 0
	}
	isSignificant := s.delay > max(MinDelay, outlierFactor*s.noise)
	isOutlier := isSignificant && s.reference != noReference && s.delay > outlierFactor*s.reference
	g.outlierTime = extendIf(isOutlier, g.outlierTime, step)
	g.stallTime = extendIf(isSignificant && s.delay >= stallDelay, g.stallTime, step)
	g.stallLeft = max(g.stallLeft-elapsed, 0)
	g.relapseLeft = max(g.relapseLeft-elapsed, 0)

	if isOutlier && (s.delay >= spikeDelay || g.outlierTime >= steadyTime) {
		g.score = min(g.score+step, maxScore)
	} else {
		g.score = max(g.score-elapsed/drainDivisor, 0)
	}
	switch {
	case g.isSlow && g.score == 0:
		g.isSlow = false
		g.relapseLeft = relapseTime
	case !g.isSlow && g.score >= slowScore:
		g.isSlow = true
		if g.relapseLeft > 0 {
			g.score = maxScore
		}
	}
	// A long hang needs no comparison, because it fails requests even if all nodes share it. stallTime
	// starts when the hang has lasted for stallDelay. The first condition therefore holds once the hang has
	// lasted for requestTimeout, and for at least twice stallDelay. The second means that calls to replicas
	// time out.
	failsRequests := g.stallTime >= max(requestTimeout-stallDelay, stallDelay) && s.delay >= requestTimeout/2
	if failsRequests || (g.isSlow && g.stallTime > 0) {
		g.stallLeft = stallDelay
	}
}

func extendIf(holds bool, duration, step Millis) Millis {
	if !holds {
		return 0
	}
	return duration + step
}

// hasEvidence reports whether the gauge needs frequent measurements.
func (g *gauge) hasEvidence() bool { return g.score+g.outlierTime+g.stallTime+g.stallLeft > 0 }

// verdict returns the zero Verdict for a healthy node. cause is the resource to blame: disk, CPU or link.
func (g *gauge) verdict(cause Cause) Verdict {
	if !g.isSlow && g.stallLeft == 0 {
		return Verdict{}
	}
	return Verdict{Cause: cause, Stalled: g.stallLeft > 0}
}

// pickReference returns the upper median of other nodes' delays, so that no node is an outlier if
// most are slow.
func pickReference(others []Millis) Millis {
	if len(others) == 0 {
		return noReference
	}
	slices.Sort(others)
	return others[len(others)/2]
}
