package slowness

// This file estimates the usual time of a commit in the cluster. Admission control admits more work at once if
// the disks are slow, because work that waits for a disk needs no CPU time.
//
// A lack of CPU time also delays commits, and admitting more work would then cause timeouts. Each node's wait for a
// CPU is therefore subtracted. That is not enough under a CPU quota, because a commit can span several of its pauses.
// Such commits are sporadic, so the estimate is also limited by the average latency.

const (
	// diskAverageTime is the time constant of the average latency. It exceeds the few steps that a lack of CPU
	// time takes to show.
	diskAverageTime Millis = 3000
	// noisyAverageTime replaces it while this node lacks CPU time. The average must still follow disks that have
	// really become slow.
	noisyAverageTime = 10 * diskAverageTime
	// The estimate is at most maxAboveAverage times the average. It reaches a much higher latency after about
	// two thirds of the time constant.
	maxAboveAverage = 2
)

// diskEstimate smooths the measured disk latency. The zero value has no measurement.
type diskEstimate struct {
	latest        Millis
	averageMicros int64 // Milliseconds would lose the small changes of each step
	hasAverage    bool  // It starts with the first measurement that is not noisy
}

// updateDiskEstimate applies one step's measurement.
func (d *Detector) updateDiskEstimate(elapsed Millis) {
	e := &d.diskEstimate
	latency := d.findMedianDiskLatency()
	if latency == NoDisk {
		*e = diskEstimate{}
		return
	}
	e.latest = latency
	micros := 1000 * latency
	timeConstant := diskAverageTime
	if d.isDiskNoisy() {
		timeConstant = noisyAverageTime
	} else if !e.hasAverage {
		e.hasAverage = true
		e.averageMicros = micros
	}
	e.averageMicros += (micros - e.averageMicros) * elapsed / (timeConstant + elapsed)
}

// isDiskNoisy reports whether a lack of CPU time delays the commits of this process. A gateway has none.
func (d *Detector) isDiskNoisy() bool { return d.LacksCPU() && d.diskDelay != NoDisk }

// EstimateDiskLatency returns the usual time of a commit as of the last step, or 0 if it is unknown.
func (d *Detector) EstimateDiskLatency() Millis {
	e := &d.diskEstimate
	if !e.hasAverage {
		return e.latest
	}
	return min(e.latest, maxAboveAverage*e.averageMicros/1000)
}

// findMedianDiskLatency returns the median of the recent disk latencies that this process knows, less each node's
// wait for a CPU. It returns NoDisk if there is none, as at an idle gateway.
func (d *Detector) findMedianDiskLatency() Millis {
	latencies := make([]Millis, 0, len(d.peers)+1)
	if d.diskDelay != NoDisk {
		latencies = append(latencies, d.disk.peak-d.cpu.estimateWait())
	}
	for _, p := range d.peers {
		if p.isUp && p.report.Disk != NoDisk && d.now-p.reportedAt <= reportLifetime {
			latencies = append(latencies, p.report.Disk-p.report.Wait)
		}
	}
	if len(latencies) == 0 {
		return NoDisk
	}
	median := max(pickReference(latencies), 0)
	if d.isDiskNoisy() { // The peaks are then unreliable
		return min(median, d.diskDelay)
	}
	return median
}
