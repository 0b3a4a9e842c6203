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
	// ConflictRate counts the conditional writes per second that fail because the key has changed.
	ConflictRate float64 `json:"conflicts_per_second"`
	// GroupHash is set if Key is the name of a hash tag's group. It is the hash of the group's keys, in hexadecimal.
	GroupHash string `json:"group_hash,omitempty"`
}
