package frontend

import (
	"time"

	"unkai"
	"unkai/internal/monitor/latency"
)

// durationStripes is the number of copies of the duration histograms. A workspace always uses the
// same copy, and sync.Pool keeps a workspace on one core, so cores rarely share a counter.
const durationStripes = 32

// durations holds one histogram for each kind of operation.
type durations [unkai.Kinds]latency.Histogram

// observe records that each of ops took d.
func (h *durations) observe(ops []unkai.Op, d time.Duration) {
	var counts [unkai.Kinds]int
	for i := range ops {
		counts[ops[i].Kind]++
	}
	for kind, n := range counts {
		if n > 0 {
			h[kind].Observe(d, n)
		}
	}
}

// ObserveLatency records an operation of the current batch that did not run through Execute.
func (c *Conn) ObserveLatency(kind unkai.Kind, d time.Duration) {
	c.s.durations[c.stripe][kind].Observe(d, 1)
	c.handlerTime = max(c.handlerTime, d)
}

// Uptime returns the age of the server. It is cheaper than time.Now.
func (s *Server) Uptime() time.Duration { return time.Since(s.started) }

// Durations returns the latency of all completed operations by kind, including failed ones.
// ResetStats does not affect it.
func (s *Server) Durations() (out [unkai.Kinds]latency.Snapshot) {
	for stripe := range s.durations {
		for kind := range out {
			out[kind].Add(&s.durations[stripe][kind])
		}
	}
	return out
}
