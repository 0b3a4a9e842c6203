package disk

import (
	"cmp"
	"math"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// This file decides when Pebble separates, copies and rewrites large values.
// See docs/decisions/storage.md#large-values.

const (
	// minSeparatedBytes is the size from which a record is stored in a blob file. Compactions then
	// copy only its key, but an uncached read needs a second block.
	minSeparatedBytes = 512

	// The range of blobDepthFor. A low depth copies values more often, and wastes space because a blob
	// file stays until every SSTable has copied its part. The maximum is about 60 GB of writes.
	minBlobDepth = 64
	maxBlobDepth = 2048
	// memTableBytesPerReference limits the references of all SSTables. Each uses about 52 bytes of
	// heap, so together they use at most as much as four memtables.
	memTableBytesPerReference = 10

	// minBlobsPerTableByte is the size ratio of blob files to SSTables above which the SSTables are assumed
	// to fit into the operating system's page cache. reclaim.go then sets Guard.WarmTables.
	minBlobsPerTableByte = 4

	bottomLevel = 6 // Pebble has the levels 0 to 6
)

// blobDepthFor returns how many blob files an SSTable may reference before a compaction copies its
// values into one new file. Keys are hashed, so each flush adds a reference to every SSTable, and
// values are copied once in this many flushes.
func blobDepthFor(tables int64, memTableBytes uint64) int64 {
	return min(max(int64(memTableBytes)/memTableBytesPerReference/max(tables, 1), minBlobDepth), maxBlobDepth)
}

// blobPolicy holds the changing inputs of Pebble's value separation policy.
type blobPolicy struct {
	garbageRatio atomic.Uint64 // Bits of the fraction of unreferenced values at which blob files are rewritten
	maxDepth     atomic.Int64  // See blobDepthFor
}

// valueSeparationPolicy returns the policy for the next flush or compaction. Pebble may call it
// under its lock.
func (d *database) valueSeparationPolicy() pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled:               true,
		MinimumSize:           d.cfg.minBlobBytes,
		MaxBlobReferenceDepth: int(cmp.Or(d.cfg.testBlobDepth, d.blobs.maxDepth.Load())),
		TargetGarbageRatio:    math.Float64frombits(d.blobs.garbageRatio.Load()),
	}
	if d.space.lacksSpaceToCopyValues() { // Copied values use space twice until their old files are rewritten
		p.MaxBlobReferenceDepth = math.MaxInt32
	}
	if d.rewrites.isPaused() || d.health.hasFailed.Load() {
		p.TargetGarbageRatio = 1 // Disables blob file rewrites
	}
	return p
}

func (p *blobPolicy) setGarbageRatio(ratio float64) { p.garbageRatio.Store(math.Float64bits(ratio)) }
