package api

import "unkai/internal/telemetry/activity"

// History is the JSON of /v1/history: the last hour of all nodes.
type History struct {
	SampleSeconds int           `json:"seconds"` // Duration of one sample
	Nodes         []NodeHistory `json:"nodes"`
	Unresponsive  []string      `json:"silent,omitempty"` // Nodes that did not respond
	// Gateways is the sum of all gateways since the responding node started. Total adds the nodes.
	Gateways *OperationHistory `json:"gateways,omitempty"`
	Total    *OperationHistory `json:"total,omitempty"`
}

// Series holds client operations per sample, oldest first.
type Series struct {
	EndedAt  int64   `json:"ended"` // End of the last sample, in Unix milliseconds
	Reads    []int64 `json:"reads"`
	Writes   []int64 `json:"writes"`
	Failures []int64 `json:"failures"`
	// ReadP99 and WriteP99 are the p99 latencies in microseconds, or 0 without operations. A node reports the higher of
	// two values: that of its clients' operations, and that of the operations that it coordinated. A series of several
	// processes has their maximum.
	ReadP99  []int64 `json:"read_p99_us"`
	WriteP99 []int64 `json:"write_p99_us"`
}

// NewSeries returns the columns of the samples.
func NewSeries(all activity.Samples) Series {
	column := func(index int) []int64 {
		out := make([]int64, len(all.Samples))
		for i, sample := range all.Samples {
			out[i] = sample[index]
		}
		return out
	}
	return Series{
		EndedAt: all.EndedAt, Reads: column(activity.SampleReads), Writes: column(activity.SampleWrites),
		Failures: column(activity.SampleFailures),
		ReadP99:  column(activity.SampleReadP99), WriteP99: column(activity.SampleWriteP99),
	}
}

// NodeHistory holds the operations of one node's clients since its last start.
type NodeHistory struct {
	Node string `json:"node"`
	Series
}

// OperationHistory holds the operations of several processes.
type OperationHistory struct {
	Series
	// Partial marks the samples that lack a node or gateway. Their counts are lower bounds.
	Partial []bool `json:"partial"`
}

// Sum adds up the nodes and h.Gateways, which must be set. An operation counts only in the process
// that its client is connected to. The newest samples of all processes are added to each other,
// although they end up to one sample apart.
func (h *History) Sum() *OperationHistory {
	parts := []*OperationHistory{h.Gateways}
	endedAt, length := h.Gateways.EndedAt, len(h.Gateways.Reads)
	for _, n := range h.Nodes {
		parts = append(parts, &OperationHistory{Series: n.Series})
		endedAt, length = max(endedAt, n.EndedAt), max(length, len(n.Reads))
	}
	empty := activity.Samples{EndedAt: endedAt, Samples: make([]activity.Sample, length)}
	sum := &OperationHistory{NewSeries(empty), make([]bool, length)}
	for _, p := range parts {
		for i := range length {
			j := i - (length - len(p.Reads)) // The same sample in p
			if j < 0 {                       // The history of p starts later
				sum.Partial[i] = true
				continue
			}
			if len(h.Unresponsive) > 0 || (p.Partial != nil && p.Partial[j]) {
				sum.Partial[i] = true
			}
			sum.Reads[i] += p.Reads[j]
			sum.Writes[i] += p.Writes[j]
			sum.Failures[i] += p.Failures[j]
			if j < min(len(p.ReadP99), len(p.WriteP99)) {
				sum.ReadP99[i] = max(sum.ReadP99[i], p.ReadP99[j])
				sum.WriteP99[i] = max(sum.WriteP99[i], p.WriteP99[j])
			}
		}
	}
	return sum
}
