package slowness

const (
	// starvedLag is the average starvation from which a process reports a lack of CPU time.
	starvedLag Millis = 15
	// On a busy machine, a process's work takes up to maxWorkStretch times its CPU time.
	maxWorkStretch = 4
)

// Scheduling describes how long one step waited for a CPU.
type Scheduling struct {
	Lag       Millis // How late the step's timer fired
	QueueTime Millis // How long the step then waited behind the runnable goroutines
	CPUTime   Millis // Used by the process since the last step
}

// cpuGauge distinguishes a busy process from a starved one. Both wait for a CPU, but a busy process
// waits for its own work.
type cpuGauge struct {
	peakWait   Millis
	peakQueue  Millis // The part of the wait that the process's own work explains
	starvation Millis // The average lag that it does not explain
}

func (g *cpuGauge) update(elapsed Millis, s Scheduling) {
	wait := s.Lag + s.QueueTime
	g.peakWait = decayPeak(g.peakWait, wait, elapsed)
	g.peakQueue = decayPeak(g.peakQueue, min(wait, maxWorkStretch*s.CPUTime), elapsed)
	g.starvation = (7*g.starvation + min(max(s.Lag-s.CPUTime, 0), stallDelay)) / 8
	if g.isStarved() {
		g.peakQueue = 0
	}
}

func (g *cpuGauge) isStarved() bool { return g.starvation >= starvedLag }

// noise returns the delay that scheduling may add to this process's measurements.
func (g *cpuGauge) noise() Millis { return max(g.peakWait, outlierFactor*g.starvation) }
