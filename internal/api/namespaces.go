package api

// NamespaceList is the JSON of /v1/namespaces.
type NamespaceList struct {
	N int `json:"n"` // Replication factor
	// Namespaces is sorted by prefix. The first entry has an empty prefix and covers all other
	// keys.
	Namespaces []Namespace `json:"namespaces"`
	// CountAgeSeconds is the age of the oldest key count. It is nil if some keys have not been
	// counted yet or there are no namespaces. Unresponsive lists the nodes that reported no counts.
	CountAgeSeconds *float64 `json:"counted_seconds"`
	Unresponsive    []string `json:"silent"`
}

// Namespace describes the keys for which Prefix is the longest matching namespace prefix.
type Namespace struct {
	Prefix string `json:"prefix"`
	R      int    `json:"r"`
	W      int    `json:"w"`
	Mode   string `json:"regime"` // "strong" or "always writable"
	// Siblings makes a plain get return all conflicting values.
	Siblings bool `json:"siblings"`
	// ModeChanging is true during a change of consistency mode. The keys cannot be changed until it
	// ends.
	ModeChanging bool `json:"changing,omitempty"`
	// ToleratedFailures is how many more arbitrary nodes can fail before some of the keys become
	// unavailable. It is negative if some are already unavailable.
	ToleratedFailures int `json:"survives"`

	// In a node's Status these count only that node's share. The shares add up to the cluster
	// total.
	Keys             int64 `json:"keys"` // As of the last count
	Bytes            int64 `json:"bytes"`
	KeysWithSiblings int64 `json:"keys_with_siblings"`
	Operations       int64 `json:"operations"` // Since the nodes started
	Conflicts        int64 `json:"conflicts"`  // Reads that found siblings
}

// EventualStats describes a node's work on always-writable keys. Counters start with the process.
type EventualStats struct {
	Hints           int64 `json:"hints"` // Hints stored for unreachable replicas
	HintBytes       int64 `json:"hint_bytes"`
	UnderReplicated int64 `json:"short"`  // Writes that reached fewer than W nodes
	Hinted          int64 `json:"hinted"` // Writes sent to fallback nodes as hints
	HandedOff       int64 `json:"handed"` // Hints delivered to their replicas
	PeerReads       int64 `json:"asked"`  // Operations that had to read from other replicas
}

// NamespaceRequest is the JSON that sets or removes a namespace.
type NamespaceRequest struct {
	Action string `json:"do"` // set, remove
	Prefix string `json:"prefix"`
	// R and W are the quorums for the set action.
	R int `json:"r,omitempty"`
	W int `json:"w,omitempty"`
	// Siblings is as in Namespace; nil means unchanged.
	Siblings *bool `json:"siblings,omitempty"`
}
