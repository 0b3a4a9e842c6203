package api

// SlowLog is the JSON of /v1/slow: the cluster's recent slow or failed operations, newest first.
type SlowLog struct {
	// ThresholdSeconds is the latency above which the responding node logs an operation.
	ThresholdSeconds float64         `json:"above_seconds"`
	Operations       []SlowOperation `json:"operations"`
	// Unresponsive lists the nodes that did not return their log or confirm the new threshold.
	Unresponsive []string `json:"silent,omitempty"`
}

// SlowOperation is an entry of the slow log. Timings that are unknown or negligible are omitted.
// For the kinds "list" and "query", Key is a prefix.
type SlowOperation struct {
	EndedAt int64   `json:"ended"`             // Unix milliseconds
	Node    string  `json:"node"`              // The node that logged it, or "" for a gateway
	Gateway string  `json:"gateway,omitempty"` // The gateway that logged it
	Kind    string  `json:"operation"`
	Key     string  `json:"key,omitempty"`
	Hidden  bool    `json:"hidden,omitempty"` // The client lacks permission to read the key
	Seconds float64 `json:"seconds,omitempty"`
	// QueueSeconds is the wait for earlier operations on the key. StoreSeconds is the local read,
	// or the local write if there is only one replica. ReplicaSeconds is the wait for a quorum.
	QueueSeconds   float64 `json:"queue_seconds,omitempty"`
	StoreSeconds   float64 `json:"store_seconds,omitempty"`
	ReplicaSeconds float64 `json:"replicas_seconds,omitempty"`
	// SlowestReplica is the replica with the longest wait. RoundTrips counts the requests to the
	// replicas.
	SlowestReplica string `json:"last,omitempty"`
	RoundTrips     int    `json:"asked,omitempty"`
	// Coordinator is set if the operation was forwarded to a node that did not log it as slow.
	Coordinator string `json:"coordinator,omitempty"`
	Error       string `json:"failed,omitempty"`
	InDoubt     bool   `json:"in_doubt,omitempty"`
	// KeyBase64 is the exact key. It is set in addition to Key if that is not valid UTF-8.
	KeyBase64 []byte `json:"key_base64,omitempty"`
	GroupHash string `json:"group_hash,omitempty"` // As in [HotKey]
}

// SlowLogRequest sets the slow log threshold on all nodes, until they restart.
type SlowLogRequest struct {
	ThresholdSeconds float64 `json:"above_seconds"`
}
