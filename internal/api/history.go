package api

// History is the JSON of /v1/history: the last hour of all nodes.
type History struct {
	SampleSeconds int           `json:"seconds"` // Duration of one sample
	Nodes         []NodeHistory `json:"nodes"`
	Unresponsive  []string      `json:"silent,omitempty"` // Nodes that did not respond
}

// NodeHistory holds one node's samples since its last start, oldest first.
type NodeHistory struct {
	Node    string `json:"node"`
	EndedAt int64  `json:"ended"` // End of the last sample, in Unix milliseconds
	// Counts of client operations per sample.
	Reads    []int64 `json:"reads"`
	Writes   []int64 `json:"writes"`
	Failures []int64 `json:"failures"`
	// The p99 latency, in microseconds, of the operations that the node coordinated. It is 0 if
	// there were none or the cluster has one node.
	ReadP99  []int64 `json:"read_p99_us"`
	WriteP99 []int64 `json:"write_p99_us"`
}
