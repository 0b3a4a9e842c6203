package top

import (
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/telemetry/activity"
)

// Each node keeps an hour of per-interval counts and p99 latencies, which one node collects as api.History.
// This file turns them into the sparklines of the node table. They also supply the rates of a node whose
// HTTP address is unreachable.

// sparklineWidth is in terminal columns. render.Grid would truncate a wider cell.
const sparklineWidth = 16

// formatSparkline draws an hour of samples, oldest first, taken seconds apart. Each column shows
// its highest sample, or is blank if it has none.
func formatSparkline(samples []int64, seconds int) string {
	steps := []rune("▁▂▃▄▅▆▇█")
	perColumn := max(1, 3600/max(1, seconds)/sparklineWidth)
	highest := slices.Max(append([]int64{1}, samples...))
	out := make([]rune, sparklineWidth)
	for i := range out {
		to := len(samples) - perColumn*(sparklineWidth-1-i)
		if to <= 0 {
			out[i] = ' '
			continue
		}
		columnMax := slices.Max(samples[max(0, to-perColumn):to])
		out[i] = steps[columnMax*int64(len(steps)-1)/highest]
	}
	return string(out)
}

// historyOf returns a node's history of the last hour, or nil if it is unknown.
func (s *Sample) historyOf(id string) *api.NodeHistory {
	if s.history != nil {
		for i := range s.history.Nodes {
			if s.history.Nodes[i].Node == id {
				return &s.history.Nodes[i]
			}
		}
	}
	return nil
}

// haveEqualLengths reports whether first has samples, and each other series has as many.
func haveEqualLengths(first []int64, others ...[]int64) bool {
	hasOtherLength := func(series []int64) bool { return len(series) != len(first) }
	return len(first) > 0 && !slices.ContainsFunc(others, hasOtherLength)
}

// historyRates returns a node's rates in its newest history sample.
func (s *Sample) historyRates(id string) rates {
	h := s.historyOf(id)
	if h == nil || !haveEqualLengths(h.Reads, h.Writes, h.Failures) || s.history.SampleSeconds <= 0 {
		return rates{}
	}
	last, seconds := len(h.Reads)-1, float64(s.history.SampleSeconds)
	return rates{
		known:    true,
		reads:    float64(h.Reads[last]) / seconds,
		writes:   float64(h.Writes[last]) / seconds,
		failures: float64(h.Failures[last]) / seconds,
	}
}

// historyCells returns the cells and sort keys for a node's failures, operations and p99 latency in
// the last hour.
func (s *Sample) historyCells(id string) (cells [3]string, sortKeys [3]float64) {
	h := s.historyOf(id)
	if h == nil || !haveEqualLengths(h.Reads, h.Writes, h.ReadP99, h.WriteP99) {
		return [3]string{"-", "-", "-"}, [3]float64{-1, -1, -1}
	}
	var totalFailures, totalOperations, maxLatency float64
	operations, latencies := make([]int64, len(h.Reads)), make([]int64, len(h.Reads))
	for i := range h.Reads {
		operations[i] = h.Reads[i] + h.Writes[i]
		latencies[i] = max(h.ReadP99[i], h.WriteP99[i])
		totalOperations += float64(operations[i])
		maxLatency = max(maxLatency, float64(latencies[i]))
	}
	for _, n := range h.Failures {
		totalFailures += float64(n)
	}
	seconds := s.history.SampleSeconds
	cells = [3]string{
		formatRate(totalFailures), formatSparkline(operations, seconds), formatSparkline(latencies, seconds),
	}
	return cells, [3]float64{totalFailures, totalOperations, maxLatency}
}

// historyInterval is the minimum time between two requests for the history. The history gains a sample no more often.
const historyInterval = activity.SampleSeconds * time.Second
