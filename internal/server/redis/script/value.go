package script

import (
	"math"
	"unsafe"
)

// value is a Lua value. The zero value is nil. Unlike an interface, it holds a number or a string without an
// allocation, as slog.Value does.
//
// A number has the pointer &numberTag and the bits of its float64. Any other value has its kind in the lowest
// byte of bits. The higher bytes hold a boolean, or the length of a string. The pointer refers to the bytes of a
// string, or to an object. Only this file uses the fields, and it checks the kind before it converts a pointer.
type value struct {
	_       [0]func() // Forbids ==, which would compare strings by their address
	pointer unsafe.Pointer
	bits    uint64
}

// kind is the type of a value.
type kind uint8

const (
	kindNil kind = iota
	kindBoolean
	kindNumber
	kindText
	kindTable
	kindFunction
	kindCoroutine
	kindJSONNull
	kindCell // Holds a local variable that a closure captures
)

var typeNames = [...]string{
	kindNil:       "nil",
	kindBoolean:   "boolean",
	kindNumber:    "number",
	kindText:      "string",
	kindTable:     "table",
	kindFunction:  "function",
	kindCoroutine: "thread",
	kindJSONNull:  "userdata",
	kindCell:      "upvalue",
}

const (
	kindBits  = 8
	falseBits = uint64(kindBoolean)
	trueBits  = falseBits | 1<<kindBits
)

var (
	numberTag byte // Only its address matters
	nilValue  value
	jsonNull  = value{bits: uint64(kindJSONNull)} // cjson.null
)

type (
	boolean bool
	number  float64
	text    string
)

func (b boolean) toValue() value {
	if b {
		return value{bits: trueBits}
	}
	return value{bits: falseBits}
}

func (n number) toValue() value {
	return value{pointer: unsafe.Pointer(&numberTag), bits: math.Float64bits(float64(n))}
}

func (s text) toValue() value {
	data := unsafe.StringData(string(s))
	return value{pointer: unsafe.Pointer(data), bits: uint64(len(s))<<kindBits | uint64(kindText)}
}

func (t *table) toValue() value { return value{pointer: unsafe.Pointer(t), bits: uint64(kindTable)} }
func (f *function) toValue() value {
	return value{pointer: unsafe.Pointer(f), bits: uint64(kindFunction)}
}
func (co *coroutine) toValue() value {
	return value{pointer: unsafe.Pointer(co), bits: uint64(kindCoroutine)}
}
func (c *cell) toValue() value { return value{pointer: unsafe.Pointer(c), bits: uint64(kindCell)} }

func (v value) kind() kind {
	if v.isNumber() {
		return kindNumber
	}
	return kind(v.bits)
}

func typeOf(v value) string { return typeNames[v.kind()] }

// isTrue reports whether v is neither nil nor false. Only those two have no pointer and bits of at most falseBits.
func isTrue(v value) bool { return v.pointer != nil || v.bits > falseBits }

func (v value) isNil() bool    { return v.pointer == nil && v.bits == 0 }
func (v value) isNumber() bool { return v.pointer == unsafe.Pointer(&numberTag) }

// has reports whether v has the kind k, which must not be kindNumber.
func (v value) has(k kind) bool { return kind(v.bits) == k && !v.isNumber() }

// number returns the number in v. The result has no meaning for another kind.
func (v value) number() number { return number(math.Float64frombits(v.bits)) }

// text returns the string in v, or "" for another kind.
func (v value) text() text {
	if !v.has(kindText) {
		return ""
	}
	return text(unsafe.String((*byte)(v.pointer), v.bits>>kindBits))
}

// object returns the pointer in v, or nil unless v has the kind k.
func (v value) object(k kind) unsafe.Pointer {
	if !v.has(k) {
		return nil
	}
	return v.pointer
}

// These methods return nil for a value of another kind.

func (v value) table() *table         { return (*table)(v.object(kindTable)) }
func (v value) function() *function   { return (*function)(v.object(kindFunction)) }
func (v value) coroutine() *coroutine { return (*coroutine)(v.object(kindCoroutine)) }
func (v value) cell() *cell           { return (*cell)(v.object(kindCell)) }

// address identifies an object. It is 0 for a boolean and for cjson.null.
func (v value) address() uintptr { return uintptr(v.pointer) }

// equals is Lua's rawequal. It charges nothing.
func (v value) equals(other value) bool {
	switch {
	case v.isNumber():
		return other.isNumber() && v.number() == other.number()
	case v.bits != other.bits:
		return false
	case v.pointer == other.pointer:
		return true
	}
	return v.has(kindText) && other.has(kindText) && v.text() == other.text()
}
