package disk

import (
	"runtime"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"unkai/internal/store/disk/pebblefs"
)

const (
	maxMemTables    = 4
	blockSize       = 4 << 10 // Of SSTables and blob files
	indexBlockSize  = 64 << 10
	bloomBitsPerKey = 10
)

// chooseSizes sets e.sizes and reports whether the disk is too small for the default memtables.
func (e *Engine) chooseSizes() (isSmallDisk bool) {
	e.sizes = sizesForDir(e.fs, e.cfg.Dir)
	isSmallDisk = e.sizes.memTable < defaultSizes.memTable
	if e.cfg.MemTableBytes > 0 {
		e.sizes.memTable = min(e.sizes.memTable, uint64(e.cfg.MemTableBytes))
	}
	return isSmallDisk
}

// blockCacheSize returns the capacity of Pebble's block cache. Pebble charges the memtables to it,
// so without extra space for them it would cache no blocks.
func (e *Engine) blockCacheSize() int64 {
	return e.cfg.CacheBytes/4 + maxMemTables*int64(e.sizes.memTable)
}

// canCacheFilters reports whether the Bloom filters for a number of keys fit into half of the
// block cache. Usually half of the memtables are allocated.
func (e *Engine) canCacheFilters(keys int64) bool {
	return keys*bloomBitsPerKey/8 <= (e.blockCacheSize()-maxMemTables/2*int64(e.sizes.memTable))/2
}

func (e *Engine) newPebbleOptions(fs *pebblefs.BlobFS, blockCache *pebble.Cache) *pebble.Options {
	o := &pebble.Options{
		FS:                          fs,
		Lock:                        e.lock,
		Cache:                       blockCache,
		FormatMajorVersion:          pebble.FormatValueSeparation, // The first release can read this format
		Logger:                      pebbleLogger{e},
		EventListener:               e.newEventListener(),
		MaxOpenFiles:                e.cfg.MaxOpenFiles,
		MemTableSize:                e.sizes.memTable,
		MemTableStopWritesThreshold: maxMemTables,
		L0StopWritesThreshold:       1000, // The memtables bound L0; a write stall would hang
		LBaseMaxBytes:               e.sizes.baseLevel,
		MaxManifestFileSize:         e.sizes.manifest,
		CompactionConcurrencyRange:  e.compactionConcurrency,
		FlushDelayDeleteRange:       10 * time.Second,
	}
	o.Experimental.ValueSeparationPolicy = e.valueSeparationPolicy
	o.Experimental.ReadSamplingMultiplier = -1 // Keys are hashed, so no range is read more than another
	for i := range o.Levels {
		o.TargetFileSizes[i] = e.sizes.targetFileSize(i)
		o.Levels[i].BlockSize = blockSize
		o.Levels[i].IndexBlockSize = indexBlockSize
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
	}
	return o
}

// compactionConcurrency limits concurrent compactions. Each one needs extra disk space until it
// finishes. A step of a rewrite pass is long, so it must leave a slot for level 0.
func (e *Engine) compactionConcurrency() (lower, upper int) {
	switch {
	case e.space.full.Load():
		return 1, 1
	case e.reclaim.isWorking.Load():
		return 1, max(2, runtime.GOMAXPROCS(0)/2)
	}
	return 1, max(1, runtime.GOMAXPROCS(0)/2)
}
