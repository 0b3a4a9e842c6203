package indexes

import (
	"bytes"
	"slices"
	"sync/atomic"

	"unkai/internal/core/causal"
	"unkai/internal/core/terms"
	"unkai/internal/store"
)

// index is an index definition with its parsed field path.
type index struct {
	number uint32
	prefix []byte
	path   terms.Path
	// unreadable counts the values that this index could not read.
	unreadable *atomic.Int64
}

// indexSet extracts the terms of a record for all indexes. The store calls it on each write, so a set is never
// modified. withIndexes returns a new one.
type indexSet []index

// withIndexes returns a set for the given indexes. It reuses the counters of those that are also in
// s.
func (s indexSet) withIndexes(states []indexState) (out indexSet) {
	for _, x := range states {
		if path, err := terms.ParsePath(x.Field); err == nil { // An unparsable path is from a newer release
			out = append(out, index{x.Number, x.Prefix, path, s.unreadableCounter(x.Number)})
		}
	}
	return out
}

func (s indexSet) unreadableCounter(number uint32) *atomic.Int64 {
	for i := range s {
		if s[i].number == number {
			return s[i].unreadable
		}
	}
	return new(atomic.Int64)
}

// countUnreadable counts a new value that the indexes of its key cannot read. found are its terms.
// It reports whether the value is unreadable, which means that it is not JSON and has no explicit terms.
//
// appendValue normally gives such a value a terms.UnreadableTerm. A value that is too large to index may get
// terms.OverflowTerm without being parsed, so it is parsed here.
func (s indexSet) countUnreadable(e *store.Entry, found []store.Term) bool {
	isMarked := slices.ContainsFunc(found, func(t store.Term) bool { return terms.Term(t.Value).IsUnreadable() })
	isUnparsed := slices.ContainsFunc(found, func(t store.Term) bool { return t.Value == terms.OverflowTerm })
	if !isMarked && (!isUnparsed || terms.IsIndexable(e.Record.Item.Value)) {
		return false
	}
	for i := range s {
		if bytes.HasPrefix(e.Key, s[i].prefix) {
			s[i].unreadable.Add(1)
		}
	}
	return true
}

// appendTerms appends a record's terms for all indexes that cover its key. An always-writable key
// has the terms of all its siblings.
func (s indexSet) appendTerms(dst []store.Term, e store.Entry) []store.Term {
	for i := range s {
		if x := &s[i]; bytes.HasPrefix(e.Key, x.prefix) {
			dst = x.appendRecord(dst, e.Key, &e.Record)
		}
	}
	return dst
}

func (s indexSet) coversKey(key []byte) bool {
	for i := range s {
		if bytes.HasPrefix(key, s[i].prefix) {
			return true
		}
	}
	return false
}

// appendRecord appends the terms of r.
func (x *index) appendRecord(dst []store.Term, key []byte, r *store.Record) []store.Term {
	switch {
	case len(r.CausalMeta) > 0:
		state, err := store.DecodeCausal(r)
		if err != nil { // The overflow term makes a corrupt record a candidate for every query
			return append(dst, store.Term{Index: x.number, Value: terms.OverflowTerm})
		}
		for _, it := range state.Siblings(nil, causal.Flush{}) {
			dst = x.appendValue(dst, key, it.Value)
		}
		return dst
	case r.Tombstone || r.Ballot == 0: // With ballot 0, the record holds only a promise
		return dst
	}
	return x.appendValue(dst, key, r.Item.Value)
}

func (x *index) appendValue(dst []store.Term, key, value []byte) []store.Term {
	var buf [4]terms.Term
	found := x.path.AppendTerms(buf[:0], value)
	if len(found) == 0 && !terms.IsIndexable(value) {
		found = append(found, terms.UnreadableTerm(key[len(x.prefix):]))
	}
	for _, v := range found {
		dst = append(dst, store.Term{Index: x.number, Value: v})
	}
	return dst
}
