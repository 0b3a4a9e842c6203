package frontend

import (
	"time"

	"unkai/internal/core/kv"
	slowlog "unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/latency"
)

// This file records the latency of client operations, for the metrics and the slow log. A stripe is one copy of the
// histograms.

// durationStripes is the number of copies of the duration histograms. A workspace always uses the
// same copy, and sync.Pool keeps a workspace on one core, so cores rarely share a counter.
const durationStripes = 32

// durations holds one histogram for each kind of operation.
type durations [kv.Kinds]latency.Histogram

// observeBatch records that each of ops took d. It passes a slow batch to the slow log (Config.OnDelay),
// unless a lower layer has logged it.
func (s *Server) observeBatch(stripe uint32, ops []kv.Op, results []kv.Result, d time.Duration) {
	runLen := 0 // Of adjacent operations of one kind
	for i := range ops {
		runLen++
		if i+1 == len(ops) || ops[i+1].Kind != ops[i].Kind {
			s.observe(stripe, ops[i].Kind, d, runLen)
			runLen = 0
		}
	}
	mayBeSlow := d >= slowlog.MinSlowThreshold && s.cfg.OnDelay != nil && len(ops) > 0
	if mayBeSlow && !slowlog.AnyLogged(results) {
		s.cfg.OnDelay(&ops[0], &results[0], d)
	}
}

// observe records n operations that each took d.
// Latencies separates only reads from writes, but its resolution is fine enough for a p99.
func (s *Server) observe(stripe uint32, kind kv.Kind, d time.Duration, n int) {
	s.durations[stripe][kind].Observe(d, n)
	if kind == kv.Get {
		s.Latencies.Observe(stripe, latency.Reads, d, n)
	} else {
		s.Latencies.Observe(stripe, latency.Writes, d, n)
	}
}

// ObserveLatency records an operation of the current batch that did not run through Execute.
// It also raises handlerTime, by which the connection detects a slow batch (execute.go, pipeline.go).
func (c *Conn) ObserveLatency(kind kv.Kind, d time.Duration) {
	c.s.observe(c.stripe, kind, d, 1)
	c.exec.handlerTime = max(c.exec.handlerTime, d)
}

// Uptime returns the age of the server. It is cheaper than time.Now.
func (s *Server) Uptime() time.Duration { return time.Since(s.started) }

// Durations returns the latency of all completed operations by kind, including failed ones.
// ResetStats does not affect it.
func (s *Server) Durations() (out [kv.Kinds]latency.Snapshot) {
	for stripe := range s.durations {
		for kind := range out {
			out[kind].Add(&s.durations[stripe][kind])
		}
	}
	return out
}
