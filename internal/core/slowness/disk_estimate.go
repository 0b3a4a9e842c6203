package slowness

// This file estimates the usual time of a commit in the cluster. Admission control admits more work at once if
// the disks are slow, because work that waits for a disk needs no CPU time.
//
// A lack of CPU time also delays commits, and admitting more work would then cause timeouts. Each node's wait for a
// CPU is therefore subtracted. That is not enough under a CPU quota, because a commit can span several of its pauses.
// The estimate is therefore also limited by the average latency of the times at which this process had enough CPU
// time. The average changes slowly, because a shortage takes a few steps to show.

const (
	// diskAverageTime is the time constant of the average latency.
	diskAverageTime Millis = 3000
	// The estimate is at most maxAboveAverage times that average. It therefore follows the usual variation at
	// once, and reaches a much higher latency after about two seconds.
	maxAboveAverage = 2
)

// diskEstimate smooths the measured disk latency. The zero value has no measurement.
type diskEstimate struct {
	latest        Millis // 0 while no latency is known
	averageMicros int64  // Milliseconds would lose the small changes of each step
	hasAverage    bool
}

// update applies one step's measurement, which may be NoDisk.
func (e *diskEstimate) update(elapsed, latency Millis, lacksCPU bool) {
	if latency == NoDisk {
		e.latest = 0
		return
	}
	e.latest = latency
	micros := 1000 * latency
	if !e.hasAverage {
		e.hasAverage = true
		e.averageMicros = micros
	}
	if !lacksCPU {
		e.averageMicros += (micros - e.averageMicros) * elapsed / (diskAverageTime + elapsed)
	}
}

// EstimateDiskLatency returns the usual time of a commit as of the last step, or 0 if it is unknown.
func (d *Detector) EstimateDiskLatency() Millis {
	e := &d.diskEstimate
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
	if d.LacksCPU() && d.diskDelay != NoDisk { // The peaks are then unreliable
		return min(median, d.diskDelay)
	}
	return median
}
