package api

// HotKeys is the JSON of /v1/hot: the keys of the whole cluster that are asked for most, the
// hottest first, as far as a sample tells.
type HotKeys struct {
	Keys []HotKey `json:"keys"`
	// Unresponsive are nodes that did not say which theirs are.
	Unresponsive []string `json:"silent,omitempty"`
}

// HotKey is one of them.
type HotKey struct {
	Key      string   `json:"key,omitempty"`    // missing: hidden
	Hidden   bool     `json:"hidden,omitempty"` // from who may not read it
	Rate     float64  `json:"operations_per_second"`
	Replicas []string `json:"replicas"`
}
