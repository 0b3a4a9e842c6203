package manager

import (
	"context"
	"errors"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/retries"
)

// This file commits flushes ([topology.FlushTable]). A scheduled flush is stored in the topology until it is due.
//
// A node that misses a flush keeps writing always-writable keys in the old epoch. The flush must not remove these late
// writes ([causal.LateWrites]), so it lists the nodes that are expected to miss it, which are the unreachable ones
// (Config.PredictLateWrites). See docs/decisions/deletes-and-expiration.md#late-writes.

const (
	// FlushTimeout limits the attempts to commit one flush while the managers lack a majority.
	FlushTimeout = 10 * time.Second
	// maxFlushWaitMillis caps the flush timer, because a distant time would overflow a
	// time.Duration.
	maxFlushWaitMillis = 3_600_000
	// flushRetryDelay limits a failing scheduled flush to one logged error per second.
	flushRetryDelay = time.Second
)

// Flush invalidates the items in a scope at the given time, in milliseconds since 1970. A time in the past flushes
// immediately. A scheduled flush survives a restart, and a later Flush of the same prefix replaces it.
// The new topology also records which late writes the flush must keep.
func (m *Manager) Flush(scope topology.FlushScope, at int64) error {
	ctx, cancel := context.WithTimeout(m.ctx, FlushTimeout)
	defer cancel()
	_, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if at <= m.cfg.Earliest() {
			at = 0
		}
		next, err := t.FlushKeys(scope, at)
		if err == nil {
			t.AddLateWrites(&next, next.Epoch, m.cfg.PredictLateWrites(t))
		}
		return next, err
	})
	return err
}

// RescheduleFlush recomputes when a delayed flush is due. Call it after the time has stepped.
func (m *Manager) RescheduleFlush() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.armFlushTimer()
}

// armFlushTimer sets the timer for the scheduled flush, if any. m.mu must be held.
func (m *Manager) armFlushTimer() {
	if m.flushTimer != nil {
		m.flushTimer.Stop()
		m.flushTimer = nil
	}
	at := m.current.Load().NextFlushTime()
	if at == 0 || m.closed {
		return
	}
	wait := min(max(at-m.cfg.Earliest(), 0), maxFlushWaitMillis)
	m.flushTimer = time.AfterFunc(time.Duration(wait)*time.Millisecond, m.onFlushDue)
}

var errNotDue = errors.New("no flush is due")

func (m *Manager) onFlushDue() { m.startTask(m.runDueFlush) }

// runDueFlush commits a scheduled flush. Every node tries, and the first commit clears the schedule.
func (m *Manager) runDueFlush() {
	ctx, cancel := context.WithTimeout(m.ctx, FlushTimeout)
	defer cancel()
	_, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		// The flush waits while the feature level is that of a much older release. Any change would raise that level,
		// and so prevent a rollback.
		if err := t.CheckLevel(); err != nil {
			return topology.Topology{}, err
		}
		now := m.cfg.Earliest()
		if next, isDue := t.RunDueFlushes(now); isDue {
			// No client waits until the nodes have confirmed this flush, so any node may write late.
			// AnySeatFrom is the first epoch of such writes. AddLateWrites raises it, so that the values that earlier
			// flushes have removed stay hidden.
			late := causal.LateWrites{After: now, AnySeatFrom: 1, Seats: m.cfg.PredictLateWrites(t).Seats}
			t.AddLateWrites(&next, next.Epoch, late)
			return next, nil
		}
		return topology.Topology{}, errNotDue
	})
	m.mu.Lock()
	defer m.mu.Unlock()
	if errors.Is(err, errNotDue) { // the clock was set back, or another node flushed first
		m.cfg.Retries.Record(retries.DelayedFlush, 0, nil)
		m.armFlushTimer()
		return
	}
	m.cfg.Retries.Record(retries.DelayedFlush, 0, err)
	if err != nil && !m.closed {
		m.cfg.Log.Error("a scheduled flush_all failed; retrying", "err", err,
			"hint", "if this repeats, run 'unkai status' to check that a majority of the managers is reachable")
		m.flushTimer = time.AfterFunc(flushRetryDelay, m.onFlushDue)
	}
}
