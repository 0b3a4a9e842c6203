package pebblefmt

import (
	"encoding/binary"
	"hash/crc32"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// HasValidChecksum reports whether a block ends with the correct checksum. That is LevelDB's masked
// CRC-32C of the block's data and its compression type byte.
func HasValidChecksum(b []byte) bool {
	end := len(b) - 4
	return binary.LittleEndian.Uint32(b[end:]) == MaskChecksum(crc32.Checksum(b[:end], castagnoli))
}

// MaskChecksum converts a CRC-32C to the form that Pebble stores.
func MaskChecksum(c uint32) uint32 { return (c>>15 | c<<17) + 0xa282ead8 }
