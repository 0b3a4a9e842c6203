package jobs

import (
	"math"
	"testing"

	"unkai/internal/core/topology"
)

// The speed covers the last 30 seconds and excludes pauses. Bursts are averaged, and the speed of a
// stalled job is unknown.
func TestSpeedUsesRecentSamples(t *testing.T) {
	var p progressTracker
	top := topology.Topology{Job: &topology.Job{ID: 3}}
	now := int64(1_000_000)
	advance := func(seconds, replicas int) {
		t.Helper()
		for range seconds * 4 {
			now += 250
			p.recordSample(&top.JobTable, now)
		}
		top.Job.Migrated.Replicas += replicas
		top.Job.Migrated.Bytes += int64(replicas) * 100
		p.recordSample(&top.JobTable, now)
		if len(p.samples) > maxSamples || cap(p.samples) > 4*maxSamples {
			t.Fatalf("%d samples are kept", len(p.samples))
		}
	}
	checkSpeed := func(name string, want float64) {
		t.Helper()
		replicas, bytes := p.recentSpeed(top.Job, now)
		if replicas *= 1000; math.Abs(replicas-want) > want/5 || math.Abs(bytes*1000-replicas*100) > 1 {
			t.Errorf("%s: %.2f replicas a second, want %.2f", name, replicas, want)
		}
	}
	p.recordSample(&top.JobTable, now)
	checkSpeed("just started", 0)
	for range 60 {
		advance(1, 10)
	}
	checkSpeed("for a minute", 10)
	for range 40 {
		advance(1, 1)
	}
	checkSpeed("after slowing down", 1)
	for range 2000 {
		now += 20
		top.Job.Migrated.Replicas++
		top.Job.Migrated.Bytes += 100
		p.recordSample(&top.JobTable, now)
	}
	checkSpeed("many small steps", 50)
	top.Job.Paused = true
	advance(3600, 0)
	checkSpeed("paused", 0)
	top.Job.Paused = false
	for range 10 {
		advance(1, 5)
	}
	checkSpeed("after an hour's pause", 5)
	advance(20, 0)
	checkSpeed("short stall", 50./30)
	advance(20, 0)
	checkSpeed("long stall", 0)
	advance(60, 60)
	for range 5 {
		advance(45, 0)
		advance(15, 60)
		checkSpeed("one burst per minute", 1)
	}
	advance(45, 0)
	checkSpeed("some time after a burst", 60./105)
	top.Job = &topology.Job{ID: 4}
	advance(1, 0)
	checkSpeed("another job", 0)
	top.Job = nil
	p.recordSample(&top.JobTable, now)
	if len(p.samples) != 0 {
		t.Error("samples of an ended job are kept")
	}
}

// maxSamples is enough for a whole window at the minimum interval, and the sample before it.
const maxSamples = speedWindow/minSampleInterval + 2
