package api

// History is the JSON of /v1/history: the last hour of all nodes.
type History struct {
	SampleSeconds int           `json:"seconds"` // in a sample
	Nodes         []NodeHistory `json:"nodes"`
	Unresponsive  []string      `json:"silent,omitempty"` // nodes that did not tell theirs
}

// NodeHistory is that of one node, a sample after the other, the oldest first. It begins with the
// node's last start.
type NodeHistory struct {
	Node    string `json:"node"`
	EndedAt int64  `json:"ended"` // the last sample, in milliseconds since 1970
	// What clients have asked of the node, and what of that has failed.
	Reads    []int64 `json:"reads"`
	Writes   []int64 `json:"writes"`
	Failures []int64 `json:"failures"`
	// In how many microseconds 99 of 100 were done that the node coordinated; 0: there were none, or
	// the cluster has one node.
	ReadP99  []int64 `json:"read_p99_us"`
	WriteP99 []int64 `json:"write_p99_us"`
}
