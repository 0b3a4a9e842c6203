// Package wire encodes and decodes the fields of binary messages between nodes, and of some stored formats.
// Integers are little-endian. Reader checks every length against the input.
package wire

import (
	"encoding/binary"

	"unkai/internal/core/errcode"
)

// ErrMalformed means that a message is truncated, too long, or has an invalid field.
var ErrMalformed = errcode.New(errcode.MalformedMessage, "a message between nodes is not well formed")

// Reader decodes a message. After a failure all reads return zero values, so callers can check once
// at the end. Returned slices alias the message.
type Reader struct {
	b      []byte
	at     int // Offset of the next field. Advancing it is cheaper than reslicing b.
	failed bool
}

// NewReader returns a Reader for message.
func NewReader(message []byte) *Reader { return &Reader{b: message} }

// Fail marks the message as malformed.
func (r *Reader) Fail() { *r = Reader{failed: true} }

// Failed reports whether the message was found to be malformed.
func (r *Reader) Failed() bool { return r.failed }

// Len returns the number of unread bytes.
func (r *Reader) Len() int { return len(r.b) - r.at }

// Finish returns ErrMalformed if a read failed or bytes remain.
func (r *Reader) Finish() error {
	if r.failed || r.Len() > 0 {
		return ErrMalformed
	}
	return nil
}

// Next reads n bytes.
func (r *Reader) Next(n int) []byte {
	if r.skip(n) {
		return r.b[r.at-n : r.at : r.at]
	}
	return nil
}

// Rest reads all remaining bytes.
func (r *Reader) Rest() []byte { return r.Next(r.Len()) }

// skip advances past a field of n bytes, and reports whether the message has it.
func (r *Reader) skip(n int) bool {
	if n < 0 || r.Len() < n {
		r.Fail()
		return false
	}
	r.at += n
	return true
}

// U8 reads a byte.
func (r *Reader) U8() byte {
	if r.skip(1) {
		return r.b[r.at-1]
	}
	return 0
}

// U16 reads 2 bytes.
func (r *Reader) U16() uint16 {
	if r.skip(2) {
		return binary.LittleEndian.Uint16(r.b[r.at-2 : r.at])
	}
	return 0
}

// U32 reads 4 bytes.
func (r *Reader) U32() uint32 {
	if r.skip(4) {
		return binary.LittleEndian.Uint32(r.b[r.at-4 : r.at])
	}
	return 0
}

// U64 reads 8 bytes.
func (r *Reader) U64() uint64 {
	if r.skip(8) {
		return binary.LittleEndian.Uint64(r.b[r.at-8 : r.at])
	}
	return 0
}

// Uvarint reads an unsigned varint.
func (r *Reader) Uvarint() uint64 {
	switch b, at := r.b, r.at; { // Most varints are short
	case at < len(b) && b[at] < 0x80:
		r.at++
		return uint64(b[at])
	case at+1 < len(b) && b[at+1] < 0x80:
		r.at += 2
		return uint64(b[at]&0x7f) | uint64(b[at+1])<<7
	}
	n, size := binary.Uvarint(r.b[r.at:])
	if size <= 0 {
		r.Fail()
		return 0
	}
	r.at += size
	return n
}

// Varint reads a signed varint.
func (r *Reader) Varint() int64 {
	n := r.Uvarint()
	return int64(n>>1) ^ -int64(n&1) // The lowest bit is the sign, as in binary.AppendVarint
}

// Key reads a byte string with a one-byte length prefix.
func (r *Reader) Key() []byte { return r.Next(int(r.U8())) }

// Bytes reads a byte string with a varint length prefix. It returns nil for an empty string.
func (r *Reader) Bytes() []byte {
	n := r.Uvarint()
	if n > uint64(r.Len()) {
		r.Fail()
	}
	if n == 0 || r.failed {
		return nil
	}
	return r.Next(int(n))
}

// ListLen reads a 4-byte element count. It fails if the count exceeds maxLen, or if that many
// elements of at least size bytes do not fit in the rest of the message.
func (r *Reader) ListLen(size, maxLen int) int {
	n := int(r.U32())
	if n > maxLen || n > r.Len()/size {
		r.Fail()
		return 0
	}
	return n
}

// ReadList reads an element count as ListLen does, and then calls read once for each element.
func ReadList[T any](r *Reader, size, maxLen int, read func() T) []T {
	list := make([]T, r.ListLen(size, maxLen))
	for i := range list {
		list[i] = read()
	}
	return list
}

// AppendList appends a 4-byte element count, and then the elements.
func AppendList[T any](b []byte, list []T, appendOne func([]byte, T) []byte) []byte {
	b = AppendU32(b, uint32(len(list)))
	for _, x := range list {
		b = appendOne(b, x)
	}
	return b
}

// AppendU16 appends n in 2 bytes.
func AppendU16(b []byte, n uint16) []byte { return binary.LittleEndian.AppendUint16(b, n) }

// AppendU32 appends n in 4 bytes.
func AppendU32(b []byte, n uint32) []byte { return binary.LittleEndian.AppendUint32(b, n) }

// AppendU64 appends n in 8 bytes.
func AppendU64(b []byte, n uint64) []byte { return binary.LittleEndian.AppendUint64(b, n) }

// AppendKey appends key, which must be at most 255 bytes, with a one-byte length prefix.
func AppendKey(b, key []byte) []byte { return append(append(b, byte(len(key))), key...) }

// AppendBytes appends bytes with a varint length prefix.
func AppendBytes(b, bytes []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(bytes))), bytes...)
}

// Mix64 is the splitmix64 finalizer (Steele, Lea and Flood 2014), a bijection in which each output
// bit depends on all input bits. Nodes compare digests that use it, so it must not change.
func Mix64(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// FlagIf returns flag if set is true, and 0 otherwise.
func FlagIf(set bool, flag byte) byte {
	if set {
		return flag
	}
	return 0
}
