package topology

import "bytes"

// prefixIndex finds the longest of a set of prefixes that matches a key.
// MaxNamespaces and MaxPrefixFlushes keep the number of prefixes within a uint16.
type prefixIndex struct {
	prefixes [][]byte // Sorted, and none is empty
	// startByByte[c] is the index of the first prefix whose first byte is at least c.
	startByByte [257]uint16
	// parent[i] is the 1-based index of the longest proper prefix of prefixes[i], or 0 if it has
	// none.
	parent []uint16
}

func newPrefixIndex(prefixes [][]byte) prefixIndex {
	x := prefixIndex{prefixes: prefixes, parent: make([]uint16, len(prefixes))}
	for i, prefix := range prefixes {
		x.startByByte[int(prefix[0])+1] = uint16(i + 1)
		pos := i // The parent is the previous entry or one of its ancestors.
		for pos > 0 && !bytes.HasPrefix(prefix, prefixes[pos-1]) {
			pos = int(x.parent[pos-1])
		}
		x.parent[i] = uint16(pos)
	}
	for c := 1; c < len(x.startByByte); c++ {
		x.startByByte[c] = max(x.startByByte[c], x.startByByte[c-1])
	}
	return x
}

// findPrefix returns the 1-based index of the longest prefix that matches key, or 0. It does a
// binary search for the last prefix that sorts at or before key. Every prefix that matches key is
// that entry or one of its ancestors.
func (x *prefixIndex) findPrefix(key []byte) int {
	if len(key) == 0 {
		return 0
	}
	lo, hi := int(x.startByByte[key[0]]), int(x.startByByte[int(key[0])+1])
	if lo == hi {
		return 0
	}
	for lo < hi {
		if mid := (lo + hi) / 2; bytes.Compare(x.prefixes[mid], key) <= 0 {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	for pos := lo; pos > 0; pos = int(x.parent[pos-1]) {
		if bytes.HasPrefix(key, x.prefixes[pos-1]) {
			return pos
		}
	}
	return 0
}
