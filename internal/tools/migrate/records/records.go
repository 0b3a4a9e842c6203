// Package records reads and writes keys as JSON Lines, the format of unkai export and unkai import json.
package records

import (
	"unkai"
	"unkai/internal/core/terms"
)

// Record is a key with its item. CAS values belong to a cluster and are not exported.
//
// Each value is a raw value (package terms).
type Record struct {
	Key []byte
	unkai.Item
	// Siblings are the conflicting versions of an always-writable key, other than Item.
	Siblings []unkai.Item
	// ReplacesCAS, if not 0, stores the record only in place of the item with this CAS unique.
	ReplacesCAS uint64
}

// SetPlainValue sets a value that has no index terms, even if it starts like one that has. A reader
// of another system must set every value with it.
func (r *Record) SetPlainValue(value []byte) {
	if terms.HasMagicPrefix(value) {
		value = append(terms.AppendExplicit(nil, nil), value...)
	}
	r.Value = value
}

// Size estimates the memory that the record uses.
func (r *Record) Size() int {
	const overhead = 64 // Of each value
	n := len(r.Key) + len(r.Value) + overhead
	for i := range r.Siblings {
		n += len(r.Siblings[i].Value) + overhead
	}
	return n
}
