package indexes

import (
	"bytes"

	"unkai/internal/core/terms"
	"unkai/internal/node/replica"
	"unkai/internal/store"
)

// index is one, ready to be used.
type index struct {
	number uint32
	prefix []byte
	path   terms.Path
}

// set is all that are kept.
type set []index

func ready(all []kept) (out set) {
	for _, x := range all {
		if path, err := terms.ParsePath(x.Field); err == nil { // else it is of a later release
			out = append(out, index{x.Number, x.Prefix, path})
		}
	}
	return out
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
	return bytes.Contains(r.Item.Value, terms.ByteOrderMark) || bytes.Contains(r.Tail, terms.ByteOrderMark)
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
	case len(r.Tail) > 0:
		known, err := replica.Causal(r)
		if err != nil { // it is damaged, and read whatever is asked
			return append(dst, store.Term{Index: x.number, Value: terms.Many})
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
	var room [4]terms.Value
	for _, v := range x.path.Append(room[:0], value) {
		dst = append(dst, store.Term{Index: x.number, Value: v})
	}
	return dst
}
