// Package terms extracts secondary index terms from values, and parses and evaluates query conditions. Terms come
// from the scalars in a field of a JSON value, or from explicit terms. An explicit term is a FIELD=VALUE pair that
// a client supplies with a write, so that an index can find a value that is not JSON.
//
// A scalar is a boolean, number or string. A term is the index key of a scalar. A raw value is a value
// as it is stored: its explicit terms, if it has any, followed by the client's value.
package terms

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// MaxTerms is the maximum number of terms that are extracted from one JSON field. A field with more scalars gets
	// OverflowTerm instead, so every query reads the value. Terms that the client supplied are kept in both cases.
	MaxTerms = 64
	// maxParsedLen is the longest value that is parsed on write. A longer value that starts like JSON also gets
	// OverflowTerm.
	maxParsedLen = 256 << 10
)

// Term is the fixed-size index key of a scalar. Its first 16 bytes preserve the scalar's order. The
// last 8 hold a hash if the scalar does not fit in the first 16.
type Term [24]byte

// prefixLen is the length of the part of a Term that preserves the order.
const prefixLen = 16

// OverflowTerm is the term of a value that has too many scalars or is too long to parse.
var OverflowTerm Term

// unreadableKind starts the terms of unreadable values. It follows every scalarKind.
const unreadableKind = 0xff

// UnreadableTerm returns the term of a value that is not indexable. name is the key without the prefix of the index.
// The term holds its start, so that a query finds only the values with its own prefix.
func UnreadableTerm(name []byte) Term {
	t := Term{unreadableKind}
	copy(t[1:], name)
	return t
}

// IsUnreadable reports whether t is a result of UnreadableTerm.
func (t Term) IsUnreadable() bool { return t[0] == unreadableKind }

// UnreadableRange returns the range of UnreadableTerm for the names with a prefix.
func UnreadableRange(prefix []byte) Range {
	first := UnreadableTerm(prefix)
	last := first
	for i := 1 + len(prefix); i < len(last); i++ {
		last[i] = 0xff
	}
	return Range{first, last}
}

// Path is a sequence of object keys that leads to a field of a JSON value. An array on the path
// stands for all of its elements. The empty path denotes the value itself.
type Path []string

const (
	// MaxFieldLen is the maximum length of a field name in bytes.
	// The field of each index is stored and sent with the topology.
	MaxFieldLen = 200
	// RootField is the field name that denotes the whole value.
	RootField = "."
)

// ParsePath parses a field name such as user or address.city.
func ParsePath(field string) (Path, error) {
	switch {
	case field == "":
		return nil, errors.New("a field is required, such as user, address.city, or . for the whole value")
	case field == RootField:
		return Path{}, nil
	case len(field) > MaxFieldLen || !utf8.ValidString(field):
		return nil, fmt.Errorf("invalid field name of %d bytes: must be at most %d bytes of valid UTF-8",
			len(field), MaxFieldLen)
	case strings.ContainsAny(field, "=<>&") ||
		strings.ContainsFunc(field, func(r rune) bool { return r <= ' ' || r == 0x7f }):
		return nil, fmt.Errorf("invalid field name %q: must not contain spaces or any of = < > &", field)
	}
	p := Path(strings.Split(field, "."))
	if slices.Contains(p, "") {
		return nil, fmt.Errorf("invalid field name %q: empty component; write nested fields like address.city",
			field)
	}
	return p, nil
}

// AppendTerms appends a raw value's terms for p: the explicit ones, and those in its JSON. The
// result may contain duplicates.
func (p Path) AppendTerms(dst []Term, rawValue []byte) []Term {
	explicit, json := SplitRawValue(rawValue)
	p.visitExplicit(explicit, func(s *scalar) bool {
		dst = append(dst, s.toTerm())
		return false
	})
	s := newScanner(json, MaxTerms+1) // one more reveals an overflow
	if len(json) > maxParsedLen {
		s.skipSpace()
		if s.pos < len(s.src) && p.canStartWith(s.src[s.pos]) {
			dst = append(dst, OverflowTerm)
		}
		return dst
	}
	switch ok := s.findMatches(p); {
	case !ok:
		return dst
	case s.numMatches > MaxTerms:
		return append(dst, OverflowTerm)
	}
	for i := range s.numMatches {
		var buf [64]byte
		value := parseScalar(s.matchAt(i), buf[:0])
		dst = append(dst, value.toTerm())
	}
	return dst
}

// IsIndexable reports whether an index can read a value: it was stored with terms, or it is JSON
// that is nested at most MaxDepth deep.
func IsIndexable(rawValue []byte) bool {
	explicit, json := SplitRawValue(rawValue)
	s := newScanner(json, 0)
	return len(explicit) > 0 || s.findMatches(nil)
}

// canStartWith reports whether JSON that starts with c can have a scalar at p.
func (p Path) canStartWith(c byte) bool {
	switch c {
	case '{', '[':
		return true
	case '"', '-', 't', 'f':
		return len(p) == 0
	}
	return len(p) == 0 && c >= '0' && c <= '9'
}
