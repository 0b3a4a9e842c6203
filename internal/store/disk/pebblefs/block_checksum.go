package pebblefs

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store/disk/pebblefmt"
)

// MinVerifiedBlock is the size from which SSTable blocks are verified before Pebble sees them. For
// a corrupt block, Pebble searches for the flipped bit and recomputes the checksum for each bit of
// the first 40 kB. With a large value that takes a minute of CPU time on every read. Smaller blocks
// take only milliseconds.
const MinVerifiedBlock = 8 << 10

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
	if err == nil && n >= MinVerifiedBlock && !pebblefmt.HasValidChecksum(p[:n]) {
		return n, fmt.Errorf("checksum mismatch in the block at offset %d of %s: %w", off, f.name, pebble.ErrCorruption)
	}
	return n, err
}
