package topology

import "slices"

// namespaceLookup finds the namespace of a key. Seal builds it, and it is immutable afterwards. It points into
// NamespaceTable.Namespaces.
type namespaceLookup struct {
	defaultNS   *Namespace  // The namespace with the empty prefix, or nil
	prefixed    []Namespace // All other namespaces, sorted by prefix
	hasHashTags bool        // Any namespace has them
	prefixIndex             // Of prefixed
}

// Namespace returns the namespace of key, or nil if the key has none and is therefore strong. The
// topology must be sealed.
func (t *NamespaceTable) Namespace(key []byte) *Namespace {
	if t.lookup == nil {
		return nil
	}
	return t.lookup.findNamespace(key)
}

// NamespaceNumber is like Namespace, but returns the 1-based index in t.Namespaces, or 0.
func (t *NamespaceTable) NamespaceNumber(key []byte) int {
	if t.lookup == nil {
		return 0
	}
	// findPrefix does not count the default namespace, which comes first. If there is one, the lengths differ by 1.
	// That shifts each index, and turns the 0 of a key without a matching prefix into the default namespace.
	return t.lookup.findPrefix(key) + len(t.Namespaces) - len(t.lookup.prefixed)
}

func newNamespaceLookup(list []Namespace) *namespaceLookup {
	if len(list) == 0 {
		return nil
	}
	l := new(namespaceLookup)
	l.hasHashTags = slices.ContainsFunc(list, func(ns Namespace) bool { return ns.HashTags })
	if len(list[0].Prefix) == 0 {
		l.defaultNS, list = &list[0], list[1:]
	}
	prefixes := make([][]byte, len(list))
	for i := range list {
		prefixes[i] = list[i].Prefix
	}
	l.prefixed, l.prefixIndex = list, newPrefixIndex(prefixes)
	return l
}

// findNamespace returns the namespace of key, or nil.
func (l *namespaceLookup) findNamespace(key []byte) *Namespace {
	if pos := l.findPrefix(key); pos > 0 {
		return &l.prefixed[pos-1]
	}
	return l.defaultNS
}
