// Package records reads and writes keys as JSON Lines, the format of unkai export and unkai import json. It also
// writes them as Redis commands.
package records

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// Record is a key with its item. Item.CAS is the version that an export has read, or 0. It is never stored.
//
// Each value is a raw value (package terms).
type Record struct {
	Key []byte
	kv.Item
	// Siblings are the conflicting versions of an always-writable key, other than Item.
	Siblings []kv.Item
	// ReplacesCAS, if not 0, stores the record only in place of the item with this CAS unique.
	ReplacesCAS uint64
	// ReadExpiry is the expiration time that was read with the CAS unique, if HasReadExpiry is set. A touch leaves
	// the CAS unique unchanged, and a write with ReplacesCAS must not undo it; see kv.Op.DetectTouch.
	ReadExpiry    int64
	HasReadExpiry bool
	// Delete, with ReplacesCAS, removes the key instead of storing Item.
	Delete bool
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
