package indexes

import (
	"bytes"
	"slices"
	"sync/atomic"

	"unkai/internal/core/terms"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// index is one, ready to be used.
type index struct {
	number uint32
	prefix []byte
	path   terms.Path
	// unreadable counts the values that this index could not read.
	unreadable *atomic.Int64
}

// set is all that are kept.
type set []index

// prepare returns the set for some indexes. It keeps the counters of those that s has too.
func (s set) prepare(all []kept) (out set) {
	for _, x := range all {
		if path, err := terms.ParsePath(x.Field); err == nil { // else it is of a later release
			out = append(out, index{x.Number, x.Prefix, path, s.unreadable(x.Number)})
		}
	}
	return out
}

// unreadable returns the counter of an index, or a new one.
func (s set) unreadable(number uint32) *atomic.Int64 {
	for i := range s {
		if s[i].number == number {
			return s[i].unreadable
		}
	}
	return new(atomic.Int64)
}

// countUnreadable counts a new value that the indexes of its key cannot read. found are its terms.
func (s set) countUnreadable(e *store.Entry, found []store.Term) bool {
	if e.Record.Kind() != store.KindItem {
		return false
	}
	// A term proves that the value, or a sibling, was parsed. So most values are parsed only once.
	parsed := slices.ContainsFunc(found, func(t store.Term) bool { return t.Value != terms.OverflowTerm })
	if parsed || terms.IsIndexable(e.Record.Item.Value) {
		return false
	}
	for i := range s {
		if bytes.HasPrefix(e.Key, s[i].prefix) {
			s[i].unreadable.Add(1)
		}
	}
	return true
}

// terms appends those of a record. That of an always writable key has the terms of all values that
// stand beside each other.
func (s set) terms(dst []store.Term, e store.Entry) []store.Term {
	for i := range s {
		if x := &s[i]; bytes.HasPrefix(e.Key, x.prefix) {
			dst = x.append(dst, &e.Record)
		}
	}
	return dst
}

// marked reports whether a value of a record may have a byte-order mark, with which the third release
// took it for no JSON.
func marked(r store.Record) bool {
	return bytes.Contains(r.Item.Value, terms.ByteOrderMark) || bytes.Contains(r.CausalMeta, terms.ByteOrderMark)
}

func (s set) has(key []byte) bool {
	for i := range s {
		if bytes.HasPrefix(key, s[i].prefix) {
			return true
		}
	}
	return false
}

func (x *index) append(dst []store.Term, r *store.Record) []store.Term {
	switch {
	case len(r.CausalMeta) > 0:
		known, err := replica.DecodeCausal(r)
		if err != nil { // it is damaged, and read whatever is asked
			return append(dst, store.Term{Index: x.number, Value: terms.OverflowTerm})
		}
		for _, it := range known.Siblings(nil, 0) {
			dst = x.appendValue(dst, it.Value)
		}
		return dst
	case r.Tombstone || r.Ballot == 0:
		return dst
	}
	return x.appendValue(dst, r.Item.Value)
}

func (x *index) appendValue(dst []store.Term, value []byte) []store.Term {
	var room [4]terms.Term
	for _, v := range x.path.AppendTerms(room[:0], value) {
		dst = append(dst, store.Term{Index: x.number, Value: v})
	}
	return dst
}
