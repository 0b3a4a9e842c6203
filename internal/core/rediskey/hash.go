package rediskey

import (
	"encoding/binary"
	"errors"

	"unkai/internal/core/wire"
)

// This file encodes a Redis hash as the value of one item. The item's client flags are HashFlags.

// ErrMalformedHash means that a memcached client stored something else under HashFlags.
var ErrMalformedHash = errors.New("the value is not a valid hash")

// Field is one entry of a hash.
type Field struct {
	Name  []byte
	Value []byte
}

// AppendHash appends fields to an encoded hash. The caller keeps the names unique.
// A hash is a sequence of names and values, each preceded by its length as an unsigned varint.
func AppendHash(hash []byte, fields ...Field) []byte {
	for _, field := range fields {
		hash = wire.AppendBytes(wire.AppendBytes(hash, field.Name), field.Value)
	}
	return hash
}

// cutString rejects a length that is not in its shortest form. A string thus has one encoding, which Find compares.
func cutString(b []byte) (s, rest []byte, err error) {
	size, n := binary.Uvarint(b)
	isOverlong := n > 1 && b[n-1] == 0
	if n <= 0 || isOverlong || size > uint64(len(b)-n) {
		return nil, nil, ErrMalformedHash
	}
	b = b[n:]
	return b[:size:size], b[size:], nil
}
