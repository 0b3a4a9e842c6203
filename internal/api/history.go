package api

// History is the JSON of /v1/history: the last hour of all nodes.
type History struct {
	SampleSeconds int           `json:"seconds"` // Duration of one sample
	Nodes         []NodeHistory `json:"nodes"`
	Unresponsive  []string      `json:"silent,omitempty"` // Nodes that did not respond
	// Gateways is the sum of all gateways since the responding node started. Total adds the nodes.
	Gateways *OperationHistory `json:"gateways,omitempty"`
	Total    *OperationHistory `json:"total,omitempty"`
}

// OperationHistory holds the client operations of several processes per sample, oldest first.
type OperationHistory struct {
	EndedAt  int64   `json:"ended"` // End of the last sample, in Unix milliseconds
	Reads    []int64 `json:"reads"`
	Writes   []int64 `json:"writes"`
	Failures []int64 `json:"failures"`
	// Partial marks the samples that lack a node or gateway. Their counts are lower bounds.
	Partial []bool `json:"partial"`
	// The highest p99 latency of any of the processes, in microseconds; 0 if unknown.
	ReadP99  []int64 `json:"read_p99_us,omitempty"`
	WriteP99 []int64 `json:"write_p99_us,omitempty"`
}

// NewOperationHistory returns a history of n empty samples.
func NewOperationHistory(endedAt int64, n int) *OperationHistory {
	return &OperationHistory{
		EndedAt:  endedAt,
		Reads:    make([]int64, n),
		Writes:   make([]int64, n),
		Failures: make([]int64, n),
		Partial:  make([]bool, n),
		ReadP99:  make([]int64, n),
		WriteP99: make([]int64, n),
	}
}

// Sum adds up the nodes and h.Gateways, which must be set. An operation counts only in the process
// that its client is connected to. The newest samples of all processes are added to each other,
// although they end up to one sample apart.
func (h *History) Sum() *OperationHistory {
	parts := []*OperationHistory{h.Gateways}
	for _, n := range h.Nodes {
		parts = append(parts, &OperationHistory{
			EndedAt:  n.EndedAt,
			Reads:    n.Reads,
			Writes:   n.Writes,
			Failures: n.Failures,
			ReadP99:  n.ReadP99,
			WriteP99: n.WriteP99,
		})
	}
	var endedAt int64
	length := 0
	for _, p := range parts {
		endedAt = max(endedAt, p.EndedAt)
		length = max(length, len(p.Reads))
	}
	sum := NewOperationHistory(endedAt, length)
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

// NodeHistory holds one node's samples since its last start, oldest first.
type NodeHistory struct {
	Node    string `json:"node"`
	EndedAt int64  `json:"ended"` // End of the last sample, in Unix milliseconds
	// Operations per sample of the clients that are connected to this node.
	Reads    []int64 `json:"reads"`
	Writes   []int64 `json:"writes"`
	Failures []int64 `json:"failures"`
	// The p99 latency, in microseconds, of those operations or, if that is higher, of the operations
	// that the node coordinated. It is 0 if there were none.
	ReadP99  []int64 `json:"read_p99_us"`
	WriteP99 []int64 `json:"write_p99_us"`
}
