package throttle

import (
	"sync"
	"time"

	"unkai/internal/activity"
)

// LatencyStats is how long clients' batches of one kind took.
type LatencyStats struct {
	Batches int
	P99     time.Duration // what the slowest hundredth took at least; of fewer than a hundred, the longest
}

// recent remembers what was counted some seconds ago. The zero value is ready.
type recent struct {
	mu    sync.Mutex
	marks [2]mark // the earlier one first
}

type mark struct {
	at  time.Time
	all [activity.BatchKinds]activity.Histogram
}

// LatencyCursor is what was counted up to a moment; the zero value is the start.
type LatencyCursor struct {
	all [activity.BatchKinds]activity.Histogram
}

// LatencySince tells how long clients waited since a mark, which is put at this moment.
func (p *Pacer) LatencySince(m *LatencyCursor) (read, write LatencyStats) {
	var out [activity.BatchKinds]LatencyStats
	for k := range activity.BatchKinds {
		now := p.Latencies.Snapshot(k)
		t := now.Since(&m.all[k])
		if n := t.Count(); n > 0 {
			out[k] = LatencyStats{n, t.P99()}
		}
		m.all[k] = now
	}
	return out[activity.Reads], out[activity.Writes]
}

// markEvery is for how long is looked back at least, by who asks again and again.
const markEvery = 5 * time.Second

// RecentLatency tells how long clients waited of late: for twice markEvery at most, or since somebody
// has asked before, if that is longer ago.
func (p *Pacer) RecentLatency() (read, write LatencyStats) {
	now := mark{at: time.Now()}
	for k := range activity.BatchKinds {
		now.all[k] = p.Latencies.Snapshot(k)
	}
	r := &p.recent
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.at.Sub(r.marks[1].at) >= markEvery {
		r.marks = [2]mark{r.marks[1], now}
	}
	var out [activity.BatchKinds]LatencyStats
	for k := range activity.BatchKinds {
		t := now.all[k].Since(&r.marks[0].all[k])
		if n := t.Count(); n > 0 {
			out[k] = LatencyStats{n, t.P99()}
		}
	}
	return out[activity.Reads], out[activity.Writes]
}
