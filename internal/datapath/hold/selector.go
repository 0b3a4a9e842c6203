package hold

import (
	"bytes"
	"slices"

	"unkai/internal/core/wire"
)

// This file finds the holds in a Table that a wait must outlast.

// selector calls add for some holds, possibly more than once. It runs under Table.mu.
type selector func(add func(*entry))

func (t *Table) matching(matches func(*entry) bool) selector {
	return func(add func(*entry)) {
		for _, e := range t.entries {
			if matches(e) {
				add(e)
			}
		}
	}
}

// inPage selects the holds on keys that have a hash from first to last, and may have one of the encoded prefixes.
// For each hash, a hold has the name of the record, with which every key in that record starts.
func (t *Table) inPage(first, last uint64, prefixes []byte) selector {
	return t.matching(func(e *entry) bool {
		names := wire.NewReader(e.names)
		for _, hash := range e.hashes {
			name := names.Bytes() // Empty if the owner has sent no names
			if first <= hash && hash <= last && overlapsAny(name, prefixes) {
				return true
			}
		}
		return false
	})
}

// overlapsAny reports whether a key can start both with name and with one of the encoded prefixes.
func overlapsAny(name, prefixes []byte) bool {
	for r := wire.NewReader(prefixes); r.Len() > 0; {
		prefix := r.Bytes()
		if bytes.HasPrefix(name, prefix) || bytes.HasPrefix(prefix, name) {
			return true
		}
	}
	return len(prefixes) == 0
}

func (t *Table) onKeys(hashes []uint64) selector {
	return func(add func(*entry)) {
		for _, hash := range hashes {
			if t.index.lookup(hash) == 0 {
				continue
			}
			t.indexEntries()
			for _, e := range t.byHash[hash] {
				add(e)
			}
		}
	}
}

// indexEntries moves the holds from t.unindexed to t.byHash. That is put off until a wait needs it, so a hold that ends
// earlier costs no map operation per key. t.mu must be held.
func (t *Table) indexEntries() {
	for e := range t.unindexed {
		delete(t.unindexed, e)
		for _, hash := range e.hashes {
			t.byHash[hash] = appendOnce(t.byHash[hash], e)
		}
	}
}

// unindex removes an entry from t.unindexed or t.byHash. t.mu must be held.
func (t *Table) unindex(e *entry) {
	if _, ok := t.unindexed[e]; ok {
		delete(t.unindexed, e)
		return
	}
	for _, hash := range e.hashes {
		t.byHash[hash] = slices.DeleteFunc(t.byHash[hash], func(other *entry) bool { return other == e })
		if len(t.byHash[hash]) == 0 {
			delete(t.byHash, hash)
		}
	}
}

// appendOnce appends v unless it is already the last element.
func appendOnce[T comparable](list []T, v T) []T {
	if len(list) > 0 && list[len(list)-1] == v {
		return list
	}
	return append(list, v)
}
