package terms

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
)

// kind of a scalar. In this order they are sorted. Those that are none are the ends of ranges.
type kind byte

const (
	isFalse kind = 1 + iota
	isTrue
	beforeNumbers
	isNegative
	isZero
	isPositive
	afterNumbers
	isText
	afterTexts
)

// scalar is a truth value, a number or a text. A number is 0.text · 10^exp, where text are its
// digits without zeros at either end: so equal numbers are equal, however they are written.
type scalar struct {
	kind kind
	exp  int32
	text []byte
}

// read reads a scalar as it stands in JSON. What it has is in b, or in buf.
func read(b, buf []byte) scalar {
	switch b[0] {
	case 't':
		return scalar{kind: isTrue}
	case 'f':
		return scalar{kind: isFalse}
	case '"':
		return scalar{kind: isText, text: unquote(b[1:len(b)-1], buf)}
	}
	return number(b, buf)
}

// number reads one, and has its digits in a buffer.
func number(b, digits []byte) scalar {
	s := scalar{kind: isPositive}
	if b[0] == '-' {
		s.kind, b = isNegative, b[1:]
	}
	exp, point := int64(0), int64(1) // by how much a digit moves the point: not behind it
	if at := bytes.IndexAny(b, "eE"); at >= 0 {
		b, exp = b[:at], exponent(b[at+1:])
	}
	for _, c := range b {
		switch {
		case c == '.':
			point = 0
		case c != '0' || len(digits) > 0:
			digits = append(digits, c)
			exp += point
		default: // a zero before the first digit
			exp += point - 1
		}
	}
	if len(digits) == 0 {
		return scalar{kind: isZero}
	}
	if s.exp = int32(min(max(exp, math.MinInt32), math.MaxInt32)); exp > math.MinInt32 && exp < math.MaxInt32 {
		s.text = bytes.TrimRight(digits, "0")
	}
	return s // from these on all are the same
}

func exponent(b []byte) (n int64) {
	sign := int64(1)
	for _, c := range b {
		switch c {
		case '+':
		case '-':
			sign = -1
		default:
			n = min(n*10+int64(c-'0'), math.MaxInt32*4) // more digits than a value can have
		}
	}
	return sign * n
}

// compare orders scalars: first truth values, then numbers, then texts by their bytes.
func (s *scalar) compare(o *scalar) int {
	if s.kind != o.kind {
		return cmp.Compare(s.kind, o.kind)
	}
	c := cmp.Or(cmp.Compare(s.exp, o.exp), bytes.Compare(s.text, o.text))
	if s.kind == isNegative {
		return -c
	}
	return c
}

// maxHashed is how much of a long text its hash is of.
const maxHashed = 1024

// term is what the scalar is found by.
func (s *scalar) term() (v Term) {
	v[0] = byte(s.kind)
	at, held := 1, 0 // held is how much of the text has room
	switch s.kind {
	case isText:
		held = copy(v[at:prefixLen], s.text)
	case isNegative, isPositive:
		binary.BigEndian.PutUint32(v[at:], uint32(s.exp)^1<<31)
		for at += 4; at < prefixLen && held < len(s.text); at++ {
			v[at] = 10 * (s.text[held] - '0')
			if held++; held < len(s.text) {
				v[at] += s.text[held] - '0'
				held++
			}
		}
	}
	if s.kind == isNegative {
		for i := 1; i < prefixLen; i++ {
			v[i] = ^v[i]
		}
	}
	if held < len(s.text) {
		binary.BigEndian.PutUint64(v[prefixLen:], hash(s.text))
	}
	return v
}

// hash is FNV-1a, of the length too.
func hash(b []byte) uint64 {
	h := uint64(14695981039346656037) ^ uint64(len(b))
	for _, c := range b[:min(len(b), maxHashed)] {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return h
}
