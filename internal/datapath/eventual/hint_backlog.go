package eventual

import (
	"sync"
	"time"

	"unkai"
	"unkai/internal/datapath/replica"
)

// HintBacklog describes the writes that this node holds for other nodes.
type HintBacklog struct {
	Hints int64
	// FormerCopies counts the buckets that may still add hints.
	FormerCopies int
	// PerSecond is the rate of the running or last handoff. It is 0 if that has delivered nothing.
	PerSecond float64
	// IsLasting means that the hints have outlasted an interval between handoffs.
	IsLasting bool
	// IsFull means that the node rejects further hints.
	IsFull bool
}

// handoffMeter measures the calls of HandOffHints. The zero value has seen none.
type handoffMeter struct {
	mu sync.Mutex
	// backlogSince is when a handoff first found the hints that have not run out since, or zero.
	backlogSince time.Time
	// The running or last handoff. endedAt is zero while it runs.
	startedAt, endedAt time.Time
	delivered          int
}

func (m *handoffMeter) start(hasHints bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.startedAt, m.endedAt, m.delivered = time.Now(), time.Time{}, 0
	if hasHints && m.backlogSince.IsZero() {
		m.backlogSince = m.startedAt
	}
}

func (m *handoffMeter) addDelivered(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delivered += n
}

func (m *handoffMeter) end(hasHints bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.endedAt = time.Now()
	if !hasHints {
		m.backlogSince = time.Time{}
	}
}

func (m *handoffMeter) read() (perSecond float64, isLasting bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	elapsed := m.endedAt.Sub(m.startedAt)
	if m.endedAt.IsZero() {
		elapsed = time.Since(m.startedAt)
	}
	if elapsed > 0 {
		perSecond = float64(m.delivered) / elapsed.Seconds()
	}
	return perSecond, !m.backlogSince.IsZero() && time.Since(m.backlogSince) > handoffInterval
}

func countHints(hints *replica.Hints) int64 {
	stats := hints.StoreStats()
	return stats.Items + stats.Tombstones
}

// HintBacklog does not wait for the disk. It returns the zero value while the hint store is closed.
func (c *Coordinator) HintBacklog() HintBacklog {
	hints := c.hints.Load()
	if hints == nil {
		return HintBacklog{}
	}
	backlog := HintBacklog{Hints: countHints(hints), IsFull: hints.IsFull()}
	if backlog.Hints == 0 {
		return backlog
	}
	backlog.PerSecond, backlog.IsLasting = c.handoffs.read()
	for b := range c.buckets {
		if c.cfg.Local.HasFormerCopy(unkai.Bucket(b)) {
			backlog.FormerCopies++
		}
	}
	return backlog
}
