package terms

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
)

// This file defines the order of the JSON values that an index can hold, and converts them to terms.

// scalarKind is the type of a scalar, in sort order. The before and after values are range bounds.
type scalarKind byte

const (
	kindFalse scalarKind = 1 + iota
	kindTrue
	beforeNumbers
	kindNegative
	kindZero
	kindPositive
	afterNumbers
	kindString
	afterStrings
)

// scalar is a boolean, number or string. A number is 0.text × 10^exp, where text has no leading or
// trailing zeros. Equal numbers thus have the same representation however they are written.
type scalar struct {
	kind scalarKind
	exp  int32
	text []byte
}

// parseScalar parses a valid JSON scalar. The result aliases b or buf.
func parseScalar(b, buf []byte) scalar {
	switch b[0] {
	case 't':
		return scalar{kind: kindTrue}
	case 'f':
		return scalar{kind: kindFalse}
	case '"':
		return scalar{kind: kindString, text: unquote(b[1:len(b)-1], buf)}
	}
	return parseNumber(b, buf)
}

// parseNumber parses a valid JSON number and appends its significant digits to digits.
func parseNumber(b, digits []byte) scalar {
	s := scalar{kind: kindPositive}
	if b[0] == '-' {
		s.kind, b = kindNegative, b[1:]
	}
	exp, expStep := int64(0), int64(1) // expStep is 1 before the decimal point and 0 after it
	if pos := bytes.IndexAny(b, "eE"); pos >= 0 {
		b, exp = b[:pos], parseExponent(b[pos+1:])
	}
	for _, c := range b {
		switch {
		case c == '.':
			expStep = 0
		case c != '0' || len(digits) > 0:
			digits = append(digits, c)
			exp += expStep
		default: // a leading zero
			exp += expStep - 1
		}
	}
	if len(digits) == 0 {
		return scalar{kind: kindZero}
	}
	s.exp = int32(min(max(exp, math.MinInt32), math.MaxInt32))
	if exp > math.MinInt32 && exp < math.MaxInt32 {
		s.text = bytes.TrimRight(digits, "0")
	}
	return s // numbers that saturate the exponent compare as equal
}

func parseExponent(b []byte) (n int64) {
	sign := int64(1)
	for _, c := range b {
		switch c {
		case '+':
		case '-':
			sign = -1
		default:
			n = min(n*10+int64(c-'0'), math.MaxInt32*4) // the cap exceeds the digit count of any value
		}
	}
	return sign * n
}

// compare orders booleans first, then numbers, then strings bytewise.
func (s *scalar) compare(o *scalar) int {
	if s.kind != o.kind {
		return cmp.Compare(s.kind, o.kind)
	}
	c := cmp.Or(cmp.Compare(s.exp, o.exp), bytes.Compare(s.text, o.text))
	if s.kind == kindNegative {
		return -c
	}
	return c
}

// maxHashed is the number of bytes of a long text that are hashed.
// It bounds the cost of a term. Texts of equal length that differ only in later bytes share a term.
const maxHashed = 1024

// toTerm returns the index key of s, whose prefix sorts bytewise like the scalars. The kind comes first.
// A string continues with its text. A number continues with its exponent and two digits per byte, all
// inverted if it is negative. If the text does not fit, its hash follows the prefix.
func (s *scalar) toTerm() (v Term) {
	v[0] = byte(s.kind)
	pos, encoded := 1, 0 // encoded counts the bytes of s.text that fit in the prefix
	switch s.kind {
	case kindString:
		encoded = copy(v[pos:prefixLen], s.text)
	case kindNegative, kindPositive:
		binary.BigEndian.PutUint32(v[pos:], uint32(s.exp)^(1<<31)) // negative exponents sort first
		for pos += 4; pos < prefixLen && encoded < len(s.text); pos++ {
			v[pos] = 10 * (s.text[encoded] - '0')
			encoded++
			if encoded < len(s.text) {
				v[pos] += s.text[encoded] - '0'
				encoded++
			}
		}
	}
	if s.kind == kindNegative {
		for i := 1; i < prefixLen; i++ {
			v[i] = ^v[i]
		}
	}
	if encoded < len(s.text) {
		binary.BigEndian.PutUint64(v[prefixLen:], hashText(s.text))
	}
	return v
}

// hashText is FNV-1a, seeded with the length.
func hashText(b []byte) uint64 {
	h := uint64(14695981039346656037) ^ uint64(len(b))
	for _, c := range b[:min(len(b), maxHashed)] {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return h
}
