// Package resp parses the requests of the Redis protocol, and encodes its replies as RESP2 or RESP3.
package resp

import (
	"math"
	"strconv"
)

// Version is a protocol version, as a client selects it with HELLO.
type Version uint8

// The protocol versions.
const (
	RESP2 Version = 2
	RESP3 Version = 3
)

// Kind is the type of a reply.
type Kind uint8

// The kinds of reply.
const (
	KindNull      Kind = iota // A missing string
	KindNullArray             // A missing array; RESP3 has only one null
	KindStatus
	KindError
	KindInt
	KindBulk
	KindText // Text for people: a verbatim string in RESP3 and a bulk string in RESP2
	KindArray
	KindMap    // A flat array in RESP2
	KindSet    // An array in RESP2
	KindPairs  // A flat array in RESP2, and an array of pairs in RESP3
	KindDouble // A bulk string in RESP2
)

// Value is a reply. The zero Value is null. Values share their slices, so treat them as immutable.
type Value struct {
	Kind  Kind
	Int   int64
	Bytes []byte  // The text of a status, error, bulk string, text or double
	Elems []Value // The elements of an array, or the alternating keys and values of a map
}

// ValueSize is the memory of a Value, apart from its text and its elements.
const ValueSize = 64

// Frequent replies.
var (
	Null      = Value{}
	NullArray = Value{Kind: KindNullArray}
	OK        = Status("OK")
)

// Status returns a simple string.
func Status(text string) Value { return Value{Kind: KindStatus, Bytes: []byte(text)} }

// Error returns an error. The text starts with a code such as ERR.
func Error(text string) Value { return Value{Kind: KindError, Bytes: []byte(text)} }

// Int returns an integer.
func Int(n int64) Value { return Value{Kind: KindInt, Int: n} }

// Bool returns the integer 1 or 0.
func Bool(b bool) Value {
	if b {
		return Int(1)
	}
	return Int(0)
}

// Bulk returns a bulk string that shares b. A nil slice is the empty string.
func Bulk(b []byte) Value { return Value{Kind: KindBulk, Bytes: b} }

// String returns a bulk string.
func String(s string) Value { return Bulk([]byte(s)) }

// Text returns text for people, such as the reply to INFO.
func Text(b []byte) Value { return Value{Kind: KindText, Bytes: b} }

// Array returns an array.
func Array(elems ...Value) Value { return Value{Kind: KindArray, Elems: elems} }

// Map returns a map of alternating keys and values.
func Map(pairs ...Value) Value { return Value{Kind: KindMap, Elems: pairs} }

// Set returns a set.
func Set(elems ...Value) Value { return Value{Kind: KindSet, Elems: elems} }

// Pairs returns an array of pairs, given their alternating elements.
func Pairs(elems ...Value) Value { return Value{Kind: KindPairs, Elems: elems} }

// Double returns a floating-point number, with 17 significant digits as in Redis 7.0.
func Double(f float64) Value {
	var text []byte
	switch {
	case math.IsInf(f, 1):
		text = []byte("inf")
	case math.IsInf(f, -1):
		text = []byte("-inf")
	default:
		text = strconv.AppendFloat(nil, f, 'g', 17, 64)
	}
	return Value{Kind: KindDouble, Bytes: text}
}

// IsError reports whether v is an error.
func (v Value) IsError() bool { return v.Kind == KindError }

// String returns the RESP2 encoding of v.
func (v Value) String() string { return string(v.Append(nil, RESP2)) }

// Append appends the encoding of v to dst.
func (v Value) Append(dst []byte, version Version) []byte {
	switch v.Kind {
	case KindNull:
		return appendNull(dst, '$', version)
	case KindNullArray:
		return appendNull(dst, '*', version)
	case KindStatus:
		return appendLine(dst, '+', v.Bytes)
	case KindError:
		return appendLine(dst, '-', v.Bytes)
	case KindInt:
		return AppendHeader(dst, ':', v.Int)
	case KindBulk:
		return AppendBulk(dst, v.Bytes)
	case KindText:
		return appendText(dst, v.Bytes, version)
	case KindDouble:
		if version == RESP3 {
			return appendLine(dst, ',', v.Bytes)
		}
		return AppendBulk(dst, v.Bytes)
	case KindArray, KindMap, KindSet, KindPairs:
	}
	dst = v.AppendAggregateHeader(dst, len(v.Elems), version)
	for i, elem := range v.Elems {
		dst = elem.Append(v.AppendElementPrefix(dst, i, version), version)
	}
	return dst
}

// AppendAggregateHeader appends the line that precedes n elements of v.
func (v Value) AppendAggregateHeader(dst []byte, n int, version Version) []byte {
	switch {
	case version != RESP3:
	case v.Kind == KindSet:
		return AppendHeader(dst, '~', int64(n))
	case v.Kind == KindPairs:
		return AppendHeader(dst, '*', int64(n/2))
	case v.Kind == KindMap:
		return AppendHeader(dst, '%', int64(n/2))
	}
	return AppendHeader(dst, '*', int64(n))
}

// AppendElementPrefix appends the header of a pair if element i starts one.
func (v Value) AppendElementPrefix(dst []byte, i int, version Version) []byte {
	if v.Kind == KindPairs && version == RESP3 && i%2 == 0 {
		return AppendHeader(dst, '*', 2)
	}
	return dst
}

// AppendHeader appends a line that consists of a type marker and a number.
func AppendHeader(dst []byte, marker byte, n int64) []byte {
	dst = strconv.AppendInt(append(dst, marker), n, 10)
	return append(dst, "\r\n"...)
}

// AppendBulk appends b as a bulk string.
func AppendBulk(dst, b []byte) []byte {
	dst = AppendHeader(dst, '$', int64(len(b)))
	return append(append(dst, b...), "\r\n"...)
}

func appendNull(dst []byte, marker byte, version Version) []byte {
	if version == RESP3 {
		return append(dst, "_\r\n"...)
	}
	return AppendHeader(dst, marker, -1)
}

func appendText(dst, text []byte, version Version) []byte {
	if version != RESP3 {
		return AppendBulk(dst, text)
	}
	const format = "txt:"
	dst = AppendHeader(dst, '=', int64(len(format)+len(text)))
	dst = append(dst, format...)
	return append(append(dst, text...), "\r\n"...)
}

// appendLine replaces line breaks with spaces, so that a client's text cannot forge a second reply.
func appendLine(dst []byte, marker byte, text []byte) []byte {
	dst = append(dst, marker)
	for _, c := range text {
		if c == '\r' || c == '\n' {
			c = ' '
		}
		dst = append(dst, c)
	}
	return append(dst, "\r\n"...)
}
