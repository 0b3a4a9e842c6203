package api

// IndexList is the JSON of /v1/indexes.
type IndexList struct {
	Indexes []Index `json:"indexes"` // in the order in which they were added
	// Unresponsive are the nodes that have not told how far they are.
	Unresponsive []string `json:"silent"`
}

// Index has keys be found by a field of their JSON values.
type Index struct {
	Prefix string `json:"prefix"` // of the keys
	Field  string `json:"field"`
	// Progress is how much of it there is, from 0 to 1. At 1 it can be asked.
	Progress float64 `json:"built"`
	// SecondsLeft is in how many seconds the last node will have built it, about; 0: nobody knows.
	SecondsLeft float64 `json:"left_seconds,omitempty"`
	// Unreadable counts the values that the index could not read: they are not JSON, or are nested
	// too deeply. Each replica counts a value when it stores or indexes it, since the node started.
	Unreadable int64 `json:"unreadable_values,omitempty"`
	// WaitReasons says why nodes do not go on.
	WaitReasons []string `json:"waits,omitempty"`
}

// IndexRequest is the JSON that adds an index, or removes one.
type IndexRequest struct {
	Action string `json:"do"` // add, remove
	Prefix string `json:"prefix"`
	Field  string `json:"field"`
}
