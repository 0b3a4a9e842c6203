// Package wire has what the binary messages of nodes are made of. Integers are
// little-endian; a message is read by a Reader, which trusts no length.
package wire

import "encoding/binary"

// Reader takes a message apart. Once it has failed it gives zeros, so that it is enough to
// ask for that at the end. What it returns aliases the message.
type Reader struct {
	b      []byte
	failed bool
}

// NewReader begins to read a message.
func NewReader(message []byte) *Reader { return &Reader{b: message} }

// Fail says that something cannot be.
func (r *Reader) Fail() { r.failed, r.b = true, nil }

// Failed reports whether something could not be read.
func (r *Reader) Failed() bool { return r.failed }

// Len is how many bytes are left.
func (r *Reader) Len() int { return len(r.b) }

// Finish is ErrMalformed unless the whole message was read, and nothing beyond.
func (r *Reader) Finish() error {
	if r.failed || len(r.b) > 0 {
		return ErrMalformed
	}
	return nil
}

// Next reads n bytes.
func (r *Reader) Next(n int) []byte {
	if n < 0 || len(r.b) < n {
		r.Fail()
		return nil
	}
	out := r.b[:n:n]
	r.b = r.b[n:]
	return out
}

// Rest reads what is left.
func (r *Reader) Rest() []byte { return r.Next(len(r.b)) }

// U8 reads a byte.
func (r *Reader) U8() byte {
	if b := r.Next(1); b != nil {
		return b[0]
	}
	return 0
}

// U16 reads 2 bytes.
func (r *Reader) U16() uint16 {
	if b := r.Next(2); b != nil {
		return binary.LittleEndian.Uint16(b)
	}
	return 0
}

// U32 reads 4 bytes.
func (r *Reader) U32() uint32 {
	if b := r.Next(4); b != nil {
		return binary.LittleEndian.Uint32(b)
	}
	return 0
}

// U64 reads 8 bytes.
func (r *Reader) U64() uint64 {
	if b := r.Next(8); b != nil {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// Uvarint reads a number of as many bytes as it needs.
func (r *Reader) Uvarint() uint64 {
	n, size := binary.Uvarint(r.b)
	if size <= 0 {
		r.Fail()
		return 0
	}
	r.b = r.b[size:]
	return n
}

// Varint reads a number that may be negative.
func (r *Reader) Varint() int64 {
	n, size := binary.Varint(r.b)
	if size <= 0 {
		r.Fail()
		return 0
	}
	r.b = r.b[size:]
	return n
}

// Key reads up to 255 bytes after their number in one byte.
func (r *Reader) Key() []byte { return r.Next(int(r.U8())) }

// Bytes reads bytes after their number as Uvarint; nil if there are none.
func (r *Reader) Bytes() []byte {
	n := r.Uvarint()
	if n > uint64(len(r.b)) {
		r.Fail()
	}
	if n == 0 || r.failed {
		return nil
	}
	return r.Next(int(n))
}

// ListLen reads the length, in 4 bytes, of a list of at most so many elements that have at
// least size bytes each. It is no more than fit into what is left.
func (r *Reader) ListLen(size, most int) int {
	n := int(r.U32())
	if n > most || n > len(r.b)/size {
		r.Fail()
		return 0
	}
	return n
}

// AppendU16 appends what U16 reads.
func AppendU16(b []byte, n uint16) []byte { return binary.LittleEndian.AppendUint16(b, n) }

// AppendU32 appends what U32 reads.
func AppendU32(b []byte, n uint32) []byte { return binary.LittleEndian.AppendUint32(b, n) }

// AppendU64 appends what U64 reads.
func AppendU64(b []byte, n uint64) []byte { return binary.LittleEndian.AppendUint64(b, n) }

// AppendKey appends what Key reads.
func AppendKey(b, key []byte) []byte { return append(append(b, byte(len(key))), key...) }

// AppendBytes appends what Bytes reads.
func AppendBytes(b, bytes []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(bytes))), bytes...)
}
