package jobs

import (
	"sync"

	"unkai/internal/core/topology"
)

const (
	// speedWindow is the period over which a job's speed is measured, in milliseconds.
	// A job advances in steps, so a much shorter window would make the speed jump.
	speedWindow = 30_000
	// minSampleInterval is the minimum time between samples, in milliseconds.
	// It bounds the samples in speedWindow, however often RecordProgress runs.
	minSampleInterval = 250
)

// RecordProgress samples the running job's progress to estimate its speed. Call it periodically.
func (o *Operator) RecordProgress(top *topology.Topology) {
	o.tracker.recordSample(&top.JobTable, o.cfg.Now())
}

// progressTracker holds recent progress samples of the running job. The zero value is ready to use. The
// job's status derives its rate and its remaining time from them. All times are Unix milliseconds.
type progressTracker struct {
	mu      sync.Mutex
	jobID   int
	samples []progressSample // oldest first
}

type progressSample struct {
	at    int64
	moved int // see workUnits
	bytes int64
}

// workUnits returns a job's completed and planned work. The unit is replicas, or buckets if the job
// creates no new replicas.
func workUnits(j *topology.Job) (moved, planned int) {
	if max(j.Planned.Replicas, j.Migrated.Replicas) == 0 {
		return j.Migrated.Buckets, j.Planned.Buckets
	}
	return j.Migrated.Replicas, j.Planned.Replicas
}

// recordSample adds a sample if the job has advanced. A pause or a new job resets the samples.
func (p *progressTracker) recordSample(table *topology.JobTable, now int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	j := table.Job
	if j == nil {
		p.samples = nil
		return
	}
	if j.Paused || j.ID != p.jobID {
		p.jobID, p.samples = j.ID, nil
	}
	moved, _ := workUnits(j)
	last := len(p.samples) - 1
	if last < 0 || (moved > p.samples[last].moved && now >= p.samples[last].at+minSampleInterval) {
		p.samples = append(p.samples, progressSample{now, moved, j.Migrated.Bytes})
	}
	for len(p.samples) > 2 && p.samples[1].at <= now-speedWindow {
		p.samples = append(p.samples[:0], p.samples[1:]...)
	}
}

// recentSpeed returns the work units and bytes per millisecond, or 0 if unknown. If the job
// advances in steps longer than speedWindow, the speed is measured since the second-to-last step.
func (p *progressTracker) recentSpeed(j *topology.Job, now int64) (units, bytes float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if j.ID != p.jobID || len(p.samples) == 0 {
		return 0, 0
	}
	last, previous := p.samples[len(p.samples)-1], p.samples[max(0, len(p.samples)-2)]
	if maxStall := max(speedWindow, 2*(last.at-previous.at)); now-last.at > maxStall {
		return 0, 0
	}
	oldest := p.samples[0]
	moved, _ := workUnits(j)
	if now-oldest.at < minSampleInterval || moved <= oldest.moved {
		return 0, 0
	}
	elapsed := float64(now - oldest.at)
	return float64(moved-oldest.moved) / elapsed, float64(j.Migrated.Bytes-oldest.bytes) / elapsed
}
