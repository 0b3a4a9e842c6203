// Package observable defines what a client can observe of a key. Backups, merges, exports and imports preserve
// exactly that, and their digests cover it.
package observable

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
)

// Value is what a client can observe of one of a key's values. A key has several if it has siblings.
//
// It excludes two fields of [kv.Item]. A CAS unique is valid only in the cluster that assigned it. The right to
// recache belongs to one client of that cluster, so a copy that kept it would never be recached.
type Value struct {
	Raw    []byte // The value, preceded by its explicit index terms (package terms)
	Flags  uint32
	Expiry int64 // Unix milliseconds; 0 means never
	Stale  bool  // A client has invalidated the value
}

// Of returns what a client can observe of an item, whose value must be raw.
//
// isValue is false for a placeholder: the empty item that 'mg KEY N30' creates while its client computes the value.
// A copy must omit it, because clients would take it for a value. An empty value without flags looks the same
// while a client recaches it.
func Of(it *kv.Item) (v Value, isValue bool) {
	isPlaceholder := it.Won && !it.Stale && it.Flags == 0 && len(it.Value) == 0
	return Value{Raw: it.Value, Flags: it.Flags, Expiry: it.Expiry, Stale: it.Stale}, !isPlaceholder
}

// Item returns the item that a copy stores. It has no CAS unique.
func (v Value) Item() kv.Item {
	return kv.Item{Value: v.Raw, Flags: v.Flags, Expiry: v.Expiry, Stale: v.Stale}
}

// AppendMetadata appends all fields but Raw, as the input of a digest. Releases compare such digests, so the
// encoding of a value that an earlier release can describe must not change.
func (v Value) AppendMetadata(dst []byte) []byte {
	dst = wire.AppendU64(wire.AppendU32(dst, v.Flags), uint64(v.Expiry))
	if v.Stale {
		dst = append(dst, 1)
	}
	return dst
}

// Digest returns a digest of what a client can observe of a key's items, in any order.
func Digest(items ...kv.Item) (sum uint64) {
	var buf [32]byte
	for i := range items {
		if v, isValue := Of(&items[i]); isValue {
			sum += ring.Digest(v.AppendMetadata(wire.AppendU64(buf[:0], ring.Digest(v.Raw))))
		}
	}
	return sum
}

// RemovePlaceholders removes the placeholders from a key's items. It returns false if no value remains.
func RemovePlaceholders(k *kv.Listed) bool {
	isPlaceholder := func(it kv.Item) bool {
		_, isValue := Of(&it)
		return !isValue
	}
	if !isPlaceholder(k.Item) && !slices.ContainsFunc(k.Siblings, isPlaceholder) {
		return true
	}
	values := slices.DeleteFunc(slices.Concat([]kv.Item{k.Item}, k.Siblings), isPlaceholder)
	if len(values) == 0 {
		return false
	}
	k.Item, k.Siblings = values[0], values[1:]
	return true
}
