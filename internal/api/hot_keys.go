package api

// HotKeys is the JSON of /v1/hot: the cluster's most requested keys, hottest first, estimated by
// sampling.
type HotKeys struct {
	Keys []HotKey `json:"keys"`
	// Unresponsive lists the IDs of the nodes that did not respond.
	Unresponsive []string `json:"silent,omitempty"`
}

// HotKey is a frequently requested key.
type HotKey struct {
	Key      string   `json:"key,omitempty"`    // Empty if Hidden; JSON replaces invalid UTF-8 with U+FFFD
	Hidden   bool     `json:"hidden,omitempty"` // The client lacks permission to read the key
	Rate     float64  `json:"operations_per_second"`
	Replicas []string `json:"replicas"` // Node IDs
	// KeyBase64 is the exact key. It is set in addition to Key if that is not valid UTF-8.
	KeyBase64 []byte `json:"key_base64,omitempty"`
}
