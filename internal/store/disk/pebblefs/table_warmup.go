package pebblefs

import "sync/atomic"

const (
	warmupChunkSize = 128 << 10 // One prefetch loads 32 blocks
	// maxWarmupChunks keeps the bit set at 64 bytes. Reads beyond the first 64 MiB of an SSTable prefetch nothing.
	maxWarmupChunks = 512
)

// tableWarmup makes the first read in each chunk of an SSTable prefetch the whole chunk. If the
// SSTables hold little more than keys, every uncached read needs one of their blocks before its
// value. After a reboot, loading those blocks one at a time would double the disk reads for minutes.
type tableWarmup struct {
	enabled *atomic.Bool
	chunks  [maxWarmupChunks / 64]atomic.Uint64 // Bit set of the prefetched chunks
}

// claimChunk returns the start of the chunk that contains off, and reports whether to prefetch it.
func (w *tableWarmup) claimChunk(off int64) (start int64, ok bool) {
	chunk := off / warmupChunkSize
	if chunk >= maxWarmupChunks || !w.enabled.Load() {
		return 0, false
	}
	word, bit := &w.chunks[chunk/64], uint64(1)<<(chunk%64)
	start = chunk * warmupChunkSize
	if word.Load()&bit != 0 { // Avoids an atomic write for most reads
		return start, false
	}
	previous := word.Or(bit)
	return start, previous&bit == 0
}
