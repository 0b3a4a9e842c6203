package api

// KeyPage is the JSON of /v1/keys: one page of a key listing.
type KeyPage struct {
	Keys []Key `json:"keys"`
	// Cursor requests the next page. It is empty on the last page.
	Cursor string `json:"after,omitempty"`
	// Warning is kv.UnindexedWarning if the query may have missed keys.
	Warning string `json:"warning,omitempty"`
}

// PreferKeysOnly is the value of the Prefer header (RFC 7240) with which a listing may report every
// size as 0. It is a header because a parameter could be a field condition.
const PreferKeysOnly = "return=minimal"

// Key is a listed key with its metadata.
type Key struct {
	Key string `json:"key,omitempty"`
	// KeyBase64 replaces Key if the key is not valid UTF-8.
	KeyBase64 []byte `json:"key_base64,omitempty"`
	ETag      string `json:"etag"`
	Size      int    `json:"size"` // Value size in bytes
	Flags     uint32 `json:"flags"`
	MaxAge    int64  `json:"max_age,omitempty"` // Remaining TTL in seconds; 0 means none
	// Value and Siblings are set only if the request asked for values.
	Value *[]byte `json:"value,omitempty"`
	// Siblings are the other, concurrently written values of an always-writable key.
	Siblings []Sibling `json:"siblings,omitempty"`
}

// Sibling is one of the conflicting values of a key.
type Sibling struct {
	Value  []byte `json:"value"`
	Flags  uint32 `json:"flags"`
	MaxAge int64  `json:"max_age,omitempty"`
}

// KeyCount is the JSON of /v1/keys?count=true.
type KeyCount struct {
	Count int64 `json:"count"`
	// Margin is the margin of error at 95% confidence; 0 means that the count is exact.
	Margin int64 `json:"within"`
}

// DeleteProgress is the JSON of DELETE /v1/keys. With progress=true the response has one per line, and
// the last one has Done or Error.
type DeleteProgress struct {
	Deleted int64 `json:"deleted"`
	// Fraction is the part of all keys that has been searched, from 0 to 1.
	Fraction float64 `json:"fraction"`
	Done     bool    `json:"done"`
	Error    string  `json:"error,omitempty"`
	DeleteWarning
}

// DeleteEstimate is the JSON of DELETE /v1/keys?dry_run=true.
type DeleteEstimate struct {
	KeyCount
	DeleteWarning
}

// DeleteWarning names the nodes that a prefix delete has not reached. It is usually empty.
type DeleteWarning struct {
	Unreachable []string `json:"unreachable,omitempty"`
	Warning     string   `json:"warning,omitempty"`
}
