package api

// IndexList is the JSON of /v1/indexes.
type IndexList struct {
	Indexes []Index `json:"indexes"` // In creation order
	// Unresponsive lists the nodes that did not report their progress.
	Unresponsive []string `json:"silent"`
}

// Index is a secondary index on a field of JSON values.
type Index struct {
	Prefix string `json:"prefix"` // Prefix of the indexed keys
	Field  string `json:"field"`
	// Progress is the fraction built, from 0 to 1. The index can be queried at 1.
	Progress float64 `json:"built"`
	// SecondsLeft estimates when the last node will finish building; 0 means unknown.
	SecondsLeft float64 `json:"left_seconds,omitempty"`
	// Unreadable counts the values that the index could not read: they are not JSON, or are nested
	// too deeply. Each replica counts a value when it stores or indexes it, since the node started.
	Unreadable int64 `json:"unreadable_values,omitempty"`
	// WaitReasons explains why nodes are not making progress.
	WaitReasons []string `json:"waits,omitempty"`
}

// IndexRequest is the JSON that adds or removes an index.
type IndexRequest struct {
	Action string `json:"do"` // add, remove
	Prefix string `json:"prefix"`
	Field  string `json:"field"`
}
