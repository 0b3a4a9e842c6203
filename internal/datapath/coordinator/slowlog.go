package coordinator

import (
	"errors"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/telemetry/activity"
)

// This file reports slow operations to the slow log. It splits their latency into the time in the key's queue, in
// the local store and at the replicas.

// timings records where a round spent its time, for the slow log. Times are in Unix milliseconds.
// They cost an extra clock read only if the local read was asynchronous.
type timings struct {
	startedAt  int64
	readAt     int64     // When the local read completed; 0 if it was synchronous
	lastNode   kv.NodeID // The replica that responded last
	roundTrips int
}

// readPending is the value of readAt while the local read is in flight.
const readPending = -1

func (tm *timings) recordRoundTrip(lastNode kv.NodeID) {
	tm.lastNode = lastNode
	tm.roundTrips++
}

// onTaskDone records that one of the worker's own tasks has its final result.
func (w *worker) onTaskDone(t *task) {
	w.pendingTasks--
	w.batch.Last = t.timings.lastNode // For the slow log: the node that the batch has last waited for
	if w.slow {
		w.logSlowTask(t)
	}
}

// logSlowTask adds t to the slow log, unless it will be retried on another node.
// Its latency starts at w.now, the time at which the batch arrived.
func (w *worker) logSlowTask(t *task) {
	for _, err := range [...]error{
		ErrNotReplica, ErrNeedsCoordinator, ErrTooFewReplicas, ErrRequestExpired, ErrDeferred,
	} {
		if errors.Is(t.result.Err, err) {
			return
		}
	}
	tm, end := &t.timings, w.c.cfg.Now()
	since := func(from int64) int64 { return max(0, end-max(from, w.now)) }
	out := activity.Timings{LastNode: tm.lastNode, RoundTrips: tm.roundTrips}
	if tm.startedAt > w.now {
		out.Queue = tm.startedAt - w.now
	}
	switch {
	case tm.roundTrips == 0 && t.result.Err != nil: // The task's progress is unknown
	case tm.roundTrips == 0:
		out.Store = since(tm.startedAt)
	case tm.readAt > 0:
		out.Replicas = since(tm.readAt)
		out.Store = since(tm.startedAt) - out.Replicas
	default:
		out.Replicas = since(tm.startedAt)
	}
	// Use the same clock for the total, so that the timings add up to it.
	w.c.cfg.SlowLog.Record(t.op, t.result, time.Duration(max(0, end-w.now))*time.Millisecond, out)
}
