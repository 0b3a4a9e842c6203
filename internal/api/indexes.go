package api

// Indexes is the JSON of /v1/indexes.
type Indexes struct {
	Indexes []Index `json:"indexes"` // in the order in which they were added
	// Silent are the nodes that have not told how far they are.
	Silent []string `json:"silent"`
}

// Index has keys be found by a field of their JSON values.
type Index struct {
	Prefix string `json:"prefix"` // of the keys
	Field  string `json:"field"`
	// Built is how much of it there is, from 0 to 1. At 1 it can be asked.
	Built float64 `json:"built"`
	// Left is in how many seconds the last node will have built it, about; 0: nobody knows.
	Left float64 `json:"left_seconds,omitempty"`
	// Unreadable counts the values that the index could not read: they are not JSON, or are nested
	// too deeply. Each replica counts a value when it stores or indexes it, since the node started.
	Unreadable int64 `json:"unreadable_values,omitempty"`
	// Waits says why nodes do not go on.
	Waits []string `json:"waits,omitempty"`
}

// IndexWish is the JSON that adds an index, or removes one.
type IndexWish struct {
	Do     string `json:"do"` // add, remove
	Prefix string `json:"prefix"`
	Field  string `json:"field"`
}
