// Package resp parses the requests of the Redis protocol, and encodes its replies as RESP2 or RESP3.
package resp

import "strconv"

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
	KindMap // A flat array in RESP2
)

// Value is a reply. The zero Value is null. Values share their slices, so treat them as immutable.
type Value struct {
	Kind  Kind
	Int   int64
	Bytes []byte  // The text of a status, error, bulk string or text
	Elems []Value // The elements of an array, or the alternating keys and values of a map
}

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
	case KindArray, KindMap:
	}
	dst = v.AppendAggregateHeader(dst, version)
	for _, elem := range v.Elems {
		dst = elem.Append(dst, version)
	}
	return dst
}

// AppendAggregateHeader appends the line that precedes the elements of an array or a map.
func (v Value) AppendAggregateHeader(dst []byte, version Version) []byte {
	if v.Kind == KindMap && version == RESP3 {
		return AppendHeader(dst, '%', int64(len(v.Elems)/2))
	}
	return AppendHeader(dst, '*', int64(len(v.Elems)))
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
