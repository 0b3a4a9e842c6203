package slowness

// A process that waits for a CPU sees long delays everywhere. Each step of a Detector therefore measures
// its own wait. The Detector discounts that wait as noise when it judges its disk and its peers.

const (
	// starvedLag is the average starvation from which a process reports a lack of CPU time.
	starvedLag Millis = 15
	// On a busy machine, a process's work takes up to maxWorkStretch times its CPU time.
	maxWorkStretch = 4
	// Below minBusyUsage, in thousandths of a core, a process does too little work to be busy.
	minBusyUsage = 30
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
	peakWait    Millis
	peakQueue   Millis // The part of the wait that the process's own work explains
	starvation  Millis // The average lag that it does not explain
	averageWait Millis
	usage       int64 // In thousandths of a core
}

// update applies one step's measurement. averageWait and starvation give it a weight of an eighth.
func (g *cpuGauge) update(elapsed Millis, s Scheduling) {
	wait := s.Lag + s.QueueTime
	g.peakWait = decayPeak(g.peakWait, wait, elapsed)
	g.peakQueue = decayPeak(g.peakQueue, min(wait, maxWorkStretch*s.CPUTime), elapsed)
	g.averageWait = (7*g.averageWait + min(wait, stallDelay)) / 8
	g.usage = (g.usage*peakDecayTime + 1000*s.CPUTime) / (peakDecayTime + elapsed)
	g.starvation = (7*g.starvation + min(max(s.Lag-s.CPUTime, 0), stallDelay)) / 8
	if g.isStarved() {
		g.peakQueue = 0
	}
}

func (g *cpuGauge) isStarved() bool { return g.starvation >= starvedLag }

// noise returns the delay that scheduling may add to this process's measurements.
func (g *cpuGauge) noise() Millis { return max(g.peakWait, outlierFactor*g.starvation) }

// estimateWait returns how long a request may wait for a CPU in this process, for any reason.
func (g *cpuGauge) estimateWait() Millis { return max(g.peakWait, outlierFactor*g.averageWait) }

// findOwnQueue returns how long a peer's requests wait for its own work. A node that gets a quarter more
// CPU time than the others has more work than they, so all of its wait counts, even on a crowded machine.
// The Detector discounts the result as noise when it judges that peer.
func findOwnQueue(r *Report, otherUsage int64) Millis {
	if otherUsage > 0 && r.Usage >= minBusyUsage && 4*r.Usage >= 5*otherUsage {
		return r.Wait
	}
	return r.Queue
}
