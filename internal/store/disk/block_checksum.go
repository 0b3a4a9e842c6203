package disk

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/cockroachdb/pebble/v2"
)

// minVerifiedBlock is the size from which SSTable blocks are verified before Pebble sees them. For
// a corrupt block, Pebble searches for the flipped bit and recomputes the checksum for each bit of
// the first 40 kB. With a large value that takes a minute of CPU time on every read. Smaller blocks
// take only milliseconds.
const minVerifiedBlock = 8 << 10

// tableReader is an SSTable opened for reading. Pebble reads one block at a time, with its trailer.
type tableReader struct {
	trackedFile
	name   string
	warmup tableWarmup
}

// ReadAt implements io.ReaderAt. Like Pebble, it reports a checksum mismatch as
// pebble.ErrCorruption.
func (f *tableReader) ReadAt(p []byte, off int64) (int, error) {
	if start, ok := f.warmup.claimChunk(off); ok {
		_ = f.Prefetch(start, warmupChunkSize) // Only a hint
	}
	n, err := f.trackedFile.ReadAt(p, off)
	if err == nil && n >= minVerifiedBlock && !hasValidChecksum(p[:n]) {
		return n, fmt.Errorf("checksum mismatch in the block at offset %d of %s: %w", off, f.name, pebble.ErrCorruption)
	}
	return n, err
}

// hasValidChecksum reports whether a block ends with the correct checksum. That is LevelDB's masked
// CRC-32C of the block's data and its compression type byte.
func hasValidChecksum(block []byte) bool {
	end := len(block) - 4
	return binary.LittleEndian.Uint32(block[end:]) == maskChecksum(crc32.Checksum(block[:end], castagnoli))
}

func maskChecksum(c uint32) uint32 { return (c>>15 | c<<17) + 0xa282ead8 }
