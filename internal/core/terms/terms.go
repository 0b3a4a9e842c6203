// Package terms says what a value can be found by: the scalars in a field of its JSON, how these
// are ordered, and what is asked of them.
package terms

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

const (
	// MaxTerms is how many terms a value has of one field at most. One with more scalars there has
	// only the term Many, and is read for every question.
	MaxTerms = 64
	// maxRead is how long a value may be to be read when it is stored. A longer one that begins
	// like JSON has the term Many, too.
	maxRead = 256 << 10
)

// Term stands for a scalar, and sorts as it does, as far as its first 16 bytes tell: the other 8
// are of a hash where these do not hold all of it.
type Term [24]byte

const prefixLen = 16

// OverflowTerm is the term of values that have too many others.
var OverflowTerm Term

// Path leads to a field of a JSON value, through objects by their keys; lists on the way stand for
// all of their elements. An empty one leads to the value itself.
type Path []string

const (
	// MaxFieldLen is how many bytes the name of a field has at most.
	MaxFieldLen = 200
	// RootField is the field that is the value itself.
	RootField = "."
)

// ParsePath is the path to a field like user or address.city.
func ParsePath(field string) (Path, error) {
	switch {
	case field == "":
		return nil, errors.New("a field is required, such as user, address.city, or . for the whole value")
	case field == RootField:
		return Path{}, nil
	case len(field) > MaxFieldLen || !utf8.ValidString(field):
		return nil, fmt.Errorf("invalid field name of %d bytes: must be at most %d bytes of valid UTF-8", len(field), MaxFieldLen)
	case strings.ContainsAny(field, "=<>&") || strings.ContainsFunc(field, func(r rune) bool { return r <= ' ' || r == 0x7f }):
		return nil, fmt.Errorf("invalid field name %q: must not contain spaces or any of = < > &", field)
	}
	p := Path(strings.Split(field, "."))
	for _, key := range p {
		if key == "" {
			return nil, fmt.Errorf("invalid field name %q: empty component; write nested fields like address.city", field)
		}
	}
	return p, nil
}

// AppendTerms appends the terms that a value has at the end of the path: those that were given with it,
// and what is there if it is JSON. A term may be there twice.
func (p Path) AppendTerms(dst []Term, kept []byte) []Term {
	given, json := SplitRawValue(kept)
	if len(given) > 0 {
		p.given(given, func(s *scalar) bool {
			dst = append(dst, s.term())
			return false
		})
	}
	s := scan(json, MaxTerms+1)
	if len(json) > maxRead {
		if s.space(); s.at < len(s.b) && p.mayBegin(s.b[s.at]) {
			dst = append(dst, OverflowTerm)
		}
		return dst
	}
	switch ok := s.find(p); {
	case !ok:
		return dst
	case s.n > MaxTerms:
		return append(dst, OverflowTerm)
	}
	for i := range s.n {
		var buf [64]byte
		one := read(s.found(i), buf[:0])
		dst = append(dst, one.term())
	}
	return dst
}

// IsIndexable reports whether an index can read a value: it was stored with terms, or it is JSON
// that is nested at most MaxDepth deep.
func IsIndexable(kept []byte) bool {
	given, json := SplitRawValue(kept)
	s := scan(json, 0)
	return len(given) > 0 || s.find(nil)
}

// mayBegin reports whether JSON that begins so may have something at the end of the path.
func (p Path) mayBegin(c byte) bool {
	return c == '{' || c == '[' || len(p) == 0 && (c == '"' || c == '-' || c-'0' <= 9 || c == 't' || c == 'f')
}
