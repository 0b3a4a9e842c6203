package api

// ClockStatus describes the cluster time of a node or gateway, and the clocks that differ from it. See
// docs/decisions/deletes-and-expiration.md#cluster-time.
type ClockStatus struct {
	Time int64 `json:"time"` // Unix milliseconds
	// Verified is true once a majority of the nodes' clocks has agreed on the time.
	Verified bool `json:"verified"`
	// Offset is how far the system clock is ahead of the cluster time. Negative means behind.
	Offset      float64       `json:"offset_seconds"`
	SkewedPeers []ClockOffset `json:"skewed_peers,omitempty"`
	Problem     string        `json:"problem,omitempty"`
	// Findings holds the parts of Problem.
	Findings []Finding `json:"-"`
}

// ClockOffset is how far another node's system clock is ahead of the cluster time.
type ClockOffset struct {
	Node   string  `json:"node"`
	Offset float64 `json:"offset_seconds"`
}
