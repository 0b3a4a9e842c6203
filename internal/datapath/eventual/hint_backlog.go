package eventual

import (
	"sync"
	"time"

	"unkai/internal/core/kv"
)

// HintBacklog describes the writes that this node holds for other nodes.
type HintBacklog struct {
	// Records counts the hints and the records of former copies. The replicas may already have some of them.
	Records int64
	// PerSecond is the recent rate of deliveries. It is 0 if they have stopped.
	PerSecond float64
	// IsLasting means that the backlog has outlasted an interval between handoffs.
	IsLasting bool
	// IsFull means that the node rejects further hints.
	IsFull bool
}

// rateWindow is the shortest time over which a rate is measured. It spans the pause between two handoffs.
const rateWindow = 2 * handoffInterval

// handoffMeter measures the deliveries. The zero value has seen none.
type handoffMeter struct {
	mu sync.Mutex
	// backlogSince is when a handoff first found the backlog that has not run out since, or zero.
	backlogSince time.Time
	// The rate covers both windows.
	previous, current deliveries
}

type deliveries struct {
	since time.Time
	count int
}

func (m *handoffMeter) observeBacklog(exists bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !exists {
		m.backlogSince = time.Time{}
	} else if m.backlogSince.IsZero() {
		m.backlogSince = time.Now()
	}
}

func (m *handoffMeter) addDelivered(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance()
	m.current.count += n
}

// advance starts a new window if the current one is complete. The caller must hold mu.
func (m *handoffMeter) advance() {
	age := time.Since(m.current.since)
	if age < rateWindow {
		return
	}
	m.previous, m.current = m.current, deliveries{since: time.Now()}
	// After an idle window, the rate starts afresh, so that the idle time does not lower it.
	if age >= 2*rateWindow || m.previous.count == 0 {
		m.previous = m.current
	}
}

func (m *handoffMeter) read() (perSecond float64, isLasting bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance()
	if elapsed := time.Since(m.previous.since); elapsed > 0 {
		perSecond = float64(m.previous.count+m.current.count) / elapsed.Seconds()
	}
	return perSecond, !m.backlogSince.IsZero() && time.Since(m.backlogSince) > handoffInterval
}

// countBacklog returns HintBacklog.Records. The hint store must be open.
func (c *Coordinator) countBacklog() int64 {
	stats := c.hints.Load().StoreStats()
	count := stats.Items + stats.Tombstones
	for i := range c.buckets {
		if b := kv.Bucket(i); c.cfg.Local.HasFormerCopy(b) {
			count += c.cfg.Local.Trees.TreeInfo(b).Records
		}
	}
	return count
}

// HintBacklog does not wait for the disk. It returns the zero value while the hint store is closed.
func (c *Coordinator) HintBacklog() HintBacklog {
	hints := c.hints.Load()
	if hints == nil {
		return HintBacklog{}
	}
	backlog := HintBacklog{Records: c.countBacklog(), IsFull: hints.IsFull()}
	if backlog.Records > 0 {
		backlog.PerSecond, backlog.IsLasting = c.handoffs.read()
	}
	return backlog
}
