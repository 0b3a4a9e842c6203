package api

// NamespaceList is the JSON of /v1/namespaces.
type NamespaceList struct {
	N int `json:"n"` // replicas of each key
	// Namespaces by ascending prefix. The first one has none: it is all other keys.
	Namespaces []Namespace `json:"namespaces"`
	// CountAgeSeconds is how many seconds ago some keys were counted last; null: some have yet to be, or
	// there are no namespaces. Silent are the nodes that have not told what they have counted.
	CountAgeSeconds *float64 `json:"counted_seconds"`
	Unresponsive    []string `json:"silent"`
}

// Namespace is all keys that begin with a prefix and with none of a longer one.
type Namespace struct {
	Prefix string `json:"prefix"`
	R      int    `json:"r"`
	W      int    `json:"w"`
	Mode   string `json:"regime"` // "strong" or "always writable"
	// Siblings: a plain get answers all values that stand beside each other.
	Siblings bool `json:"siblings"`
	// ModeChanging: its regime is being changed, and its keys cannot be for that moment.
	ModeChanging bool `json:"changing,omitempty"`
	// ToleratedFailures is how many more nodes may fail, whichever they are, before some of its keys
	// cannot be read and written; below 0: some cannot be now.
	ToleratedFailures int `json:"survives"`

	// In the status of a node these are its part: together those of all nodes are the cluster's.
	Keys             int64 `json:"keys"` // when they were counted last
	Bytes            int64 `json:"bytes"`
	KeysWithSiblings int64 `json:"keys_with_siblings"`
	Operations       int64 `json:"operations"` // since the nodes were started
	Conflicts        int64 `json:"conflicts"`  // reads that met siblings
}

// EventualStats is what a node does for always writable keys. Counters count from the start.
type EventualStats struct {
	Hints           int64 `json:"hints"` // changes that are kept for nodes that were away
	HintBytes       int64 `json:"hint_bytes"`
	UnderReplicated int64 `json:"short"`  // changes that fewer nodes than W have, since no more could be reached
	Hinted          int64 `json:"hinted"` // changes given to nodes that keep them for others
	HandedOff       int64 `json:"handed"` // hints that their replicas have taken over
	PeerReads       int64 `json:"asked"`  // operations for which others were asked what they know
}

// NamespaceRequest is the JSON that sets a namespace, or removes one.
type NamespaceRequest struct {
	Action string `json:"do"` // set, remove
	Prefix string `json:"prefix"`
	// R and W of its keys, to set it.
	R int `json:"r,omitempty"`
	W int `json:"w,omitempty"`
	// Siblings as in Namespace; null: as it is.
	Siblings *bool `json:"siblings,omitempty"`
}
