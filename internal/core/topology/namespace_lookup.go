package topology

import (
	"bytes"
)

type namespaceLookup struct {
	defaultNS *Namespace  // The namespace with the empty prefix, or nil
	prefixed  []Namespace // All other namespaces, sorted by prefix
	// startByByte[c] is the index of the first entry of prefixed whose first byte is at least c.
	startByByte [257]uint16
	// parent[i] is the 1-based index of the longest proper prefix of prefixed[i], or 0 if it has
	// none.
	parent []uint16
}

// Namespace returns the namespace of key, or nil if the key has none and is therefore strong. The
// topology must be sealed.
func (t *Topology) Namespace(key []byte) *Namespace {
	if t.lookup == nil {
		return nil
	}
	return t.lookup.findNamespace(key)
}

// NamespaceNumber is like Namespace, but returns the 1-based index in t.Namespaces, or 0.
func (t *Topology) NamespaceNumber(key []byte) int {
	if t.lookup == nil {
		return 0
	}
	return t.lookup.findPrefix(key) + len(t.Namespaces) - len(t.lookup.prefixed)
}

func newNamespaceLookup(list []Namespace) *namespaceLookup {
	if len(list) == 0 {
		return nil
	}
	l := new(namespaceLookup)
	if len(list[0].Prefix) == 0 {
		l.defaultNS, list = &list[0], list[1:]
	}
	l.prefixed, l.parent = list, make([]uint16, len(list))
	for i := range list {
		l.startByByte[int(list[i].Prefix[0])+1] = uint16(i + 1)
		pos := i // The parent is the previous entry or one of its ancestors.
		for pos > 0 && !bytes.HasPrefix(list[i].Prefix, list[pos-1].Prefix) {
			pos = int(l.parent[pos-1])
		}
		l.parent[i] = uint16(pos)
	}
	for c := 1; c < len(l.startByByte); c++ {
		l.startByByte[c] = max(l.startByByte[c], l.startByByte[c-1])
	}
	return l
}

// findNamespace returns the namespace of key, or nil.
func (l *namespaceLookup) findNamespace(key []byte) *Namespace {
	if pos := l.findPrefix(key); pos > 0 {
		return &l.prefixed[pos-1]
	}
	return l.defaultNS
}

// findPrefix returns the 1-based index of the longest entry of prefixed that matches key, or 0. It
// does a binary search for the last prefix that sorts at or before key. Every prefix that matches
// key is that entry or one of its ancestors.
func (l *namespaceLookup) findPrefix(key []byte) int {
	if len(key) == 0 {
		return 0
	}
	lo, hi := int(l.startByByte[key[0]]), int(l.startByByte[int(key[0])+1])
	if lo == hi {
		return 0
	}
	for lo < hi {
		if mid := (lo + hi) / 2; bytes.Compare(l.prefixed[mid].Prefix, key) <= 0 {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	for pos := lo; pos > 0; pos = int(l.parent[pos-1]) {
		if bytes.HasPrefix(key, l.prefixed[pos-1].Prefix) {
			return pos
		}
	}
	return 0
}
