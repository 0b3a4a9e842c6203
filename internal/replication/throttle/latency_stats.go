package throttle

import (
	"sync"
	"time"

	"unkai/internal/activity"
)

// LatencyStats summarizes the latency of one kind of client batch.
type LatencyStats struct {
	Batches int
	P99     time.Duration // the maximum, if there are fewer than 100 batches
}

// latencyWindow holds the snapshots that RecentLatency measures from. The zero value is ready to
// use.
type latencyWindow struct {
	mu        sync.Mutex
	snapshots [2]latencySnapshot // the older one first
}

type latencySnapshot struct {
	at     time.Time
	totals [activity.BatchKinds]activity.Histogram
}

// LatencyCursor is a position for LatencySince. The zero value is the node's start.
type LatencyCursor struct {
	totals [activity.BatchKinds]activity.Histogram
}

// LatencySince returns the client latency since the cursor, and advances the cursor to the present.
func (p *Pacer) LatencySince(cursor *LatencyCursor) (read, write LatencyStats) {
	var out [activity.BatchKinds]LatencyStats
	for k := range activity.BatchKinds {
		now := p.Latencies.Snapshot(k)
		delta := now.Since(&cursor.totals[k])
		if n := delta.Count(); n > 0 {
			out[k] = LatencyStats{n, delta.P99()}
		}
		cursor.totals[k] = now
	}
	return out[activity.Reads], out[activity.Writes]
}

// snapshotInterval is the shortest period that RecentLatency covers when it is called regularly.
const snapshotInterval = 5 * time.Second

// RecentLatency returns the client latency over one to two snapshot intervals. If it is called less
// often, it covers the time since the previous call.
func (p *Pacer) RecentLatency() (read, write LatencyStats) {
	now := latencySnapshot{at: time.Now()}
	for k := range activity.BatchKinds {
		now.totals[k] = p.Latencies.Snapshot(k)
	}
	r := &p.recent
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.at.Sub(r.snapshots[1].at) >= snapshotInterval {
		r.snapshots = [2]latencySnapshot{r.snapshots[1], now}
	}
	var out [activity.BatchKinds]LatencyStats
	for k := range activity.BatchKinds {
		delta := now.totals[k].Since(&r.snapshots[0].totals[k])
		if n := delta.Count(); n > 0 {
			out[k] = LatencyStats{n, delta.P99()}
		}
	}
	return out[activity.Reads], out[activity.Writes]
}
