package api

// KeyPage is the JSON of /v1/keys: a part of a list.
type KeyPage struct {
	Keys []Key `json:"keys"`
	// Cursor is what the next part is asked for with; "": this is the last one.
	Cursor string `json:"after,omitempty"`
}

// Key is a key with what it holds.
type Key struct {
	Key string `json:"key,omitempty"`
	// KeyBase64 is the key in place of Key, where that is no text in UTF-8.
	KeyBase64 []byte `json:"key_base64,omitempty"`
	ETag      string `json:"etag"`
	Size      int    `json:"size"` // of the value, in bytes
	Flags     uint32 `json:"flags"`
	MaxAge    int64  `json:"max_age,omitempty"` // seconds until it expires; 0: it does not
	// Value, if values were asked for.
	Value *[]byte `json:"value,omitempty"`
	// Siblings are the other values of an always writable key that was written apart.
	Siblings []Sibling `json:"siblings,omitempty"`
}

// Sibling is a value that stands beside others.
type Sibling struct {
	Value  []byte `json:"value"`
	Flags  uint32 `json:"flags"`
	MaxAge int64  `json:"max_age,omitempty"`
}

// KeyCount is the JSON of /v1/keys?count=true.
type KeyCount struct {
	Count int64 `json:"count"`
	// Margin is by how much that may be wrong, 19 times in 20; 0: all were counted.
	Margin int64 `json:"within"`
}
