package disk

import (
	"math"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store/disk/layout"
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
	migrations   atomic.Int32  // Running compactions for which needsMigration is true
}

// valueSeparationPolicy returns the policy for the next flush or compaction. Pebble may call it
// under its lock.
func (d *database) valueSeparationPolicy() pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled:               true,
		MinimumSize:           d.cfg.minBlobBytes,
		MaxBlobReferenceDepth: int(d.blobs.maxDepth.Load()),
		TargetGarbageRatio:    math.Float64frombits(d.blobs.garbageRatio.Load()),
	}
	switch {
	case d.space.lacksSpaceToCopyValues(): // Copied values use space twice until their old files are rewritten
		p.MaxBlobReferenceDepth = math.MaxInt32
	case d.blobs.migrations.Load() > 0:
		p.MaxBlobReferenceDepth = 0 // The compaction writes all large values to a new blob file
	}
	if d.rewrites.isPaused() || d.health.hasFailed.Load() {
		p.TargetGarbageRatio = 1 // Disables blob file rewrites
	}
	return p
}

func (p *blobPolicy) setGarbageRatio(ratio float64) { p.garbageRatio.Store(math.Float64bits(ratio)) }

// trackCompaction must be called with 1 when a compaction begins and with -1 when it ends.
func (p *blobPolicy) trackCompaction(c *pebble.CompactionInfo, delta int32) {
	if needsMigration(c) {
		p.migrations.Add(delta)
	}
}

// needsMigration reports whether a compaction merges separated values into a last-level SSTable of
// records that references no blob file, such as one from 0.2.0 or earlier. By default, Pebble
// would leave the large values in that SSTable and copy them in every later compaction.
func needsMigration(c *pebble.CompactionInfo) bool {
	var hasSeparated, hasInline bool
	for _, level := range c.Input {
		for i := range level.Tables {
			t := &level.Tables[i]
			switch {
			case len(t.GetBlobReferenceFiles()) > 0:
				hasSeparated = true
			case level.Level == bottomLevel && mayHoldLargeValues(t):
				hasInline = true
			}
		}
	}
	return hasSeparated && hasInline
}

// minMigratedTableBytes is about one block. A smaller SSTable costs later compactions almost nothing.
const minMigratedTableBytes = 4 << 10

// mayHoldLargeValues reports whether an SSTable without blob references may have values that are worth a migration.
// A compaction can leave the header of one split record in an SSTable of its own. That SSTable must not make the next
// compaction copy all separated values.
func mayHoldLargeValues(t *pebble.TableInfo) bool {
	hasRecords := t.Smallest.UserKey[0] <= layout.RecordSpace && t.Largest.UserKey[0] >= layout.RecordSpace
	return hasRecords && t.Size >= minMigratedTableBytes
}
