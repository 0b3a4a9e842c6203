package api

// SlowLog is the JSON of /v1/slow: the last operations of the whole cluster that took long or
// failed, the newest first.
type SlowLog struct {
	// ThresholdSeconds is how long an operation takes that is remembered, at the node that is asked.
	ThresholdSeconds float64         `json:"above_seconds"`
	Operations       []SlowOperation `json:"operations"`
	// Unresponsive are nodes that did not tell theirs, or were not told the new limit.
	Unresponsive []string `json:"silent,omitempty"`
}

// SlowOperation is one of them. Its parts are missing where they are not known, or next to nothing.
type SlowOperation struct {
	EndedAt int64   `json:"ended"` // milliseconds since 1970
	Node    string  `json:"node"`  // that remembers it
	Kind    string  `json:"operation"`
	Key     string  `json:"key,omitempty"`
	Hidden  bool    `json:"hidden,omitempty"` // from who may not read the key
	Seconds float64 `json:"seconds,omitempty"`
	// QueueSeconds is until those before it had changed the key, Store until this node's store had read
	// or, if it has the only replica, written it, and Replicas until enough of them had answered.
	QueueSeconds   float64 `json:"queue_seconds,omitempty"`
	StoreSeconds   float64 `json:"store_seconds,omitempty"`
	ReplicaSeconds float64 `json:"replicas_seconds,omitempty"`
	// SlowestReplica is the replica that was waited for longest, and Asked how many times they were asked.
	SlowestReplica string `json:"last,omitempty"`
	RoundTrips     int    `json:"asked,omitempty"`
	// Coordinator is the node that was asked for it and did not find it slow.
	Coordinator string `json:"coordinator,omitempty"`
	Error       string `json:"failed,omitempty"` // why it did
	InDoubt     bool   `json:"in_doubt,omitempty"`
}

// SlowLogRequest sets how long an operation takes that is remembered, at all nodes until they start again.
type SlowLogRequest struct {
	ThresholdSeconds float64 `json:"above_seconds"`
}
