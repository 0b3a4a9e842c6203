package disk

import (
	"sync"
	"sync/atomic"

	"unkai/internal/store"
)

// While the store is device-bound (store.Engine.IsDeviceBound), its lookups run concurrently, so that their waits
// overlap. See docs/decisions/storage.md#large-values.

const (
	// A lookup that waited for the device adds waitScore to deviceReads.score, and any other lookup
	// subtracts one. The score therefore rises if more than one lookup in nine waits.
	waitScore = 8
	// The store is device-bound from deviceBoundScore, which four waits in a row reach. The maximum
	// limits how long it stays so after the waits have ended.
	deviceBoundScore = 4 * waitScore
	maxDeviceScore   = 2 * deviceBoundScore

	// maxLoaders limits the goroutines of all loadConcurrently calls, and the values that they hold.
	maxLoaders = 64
)

// deviceReads tracks how often lookups in Pebble wait for the device.
type deviceReads struct {
	count   atomic.Int64 // Point reads that missed the page cache; see pebblefs.OverlapFS
	score   atomic.Int32 // From 0 to maxDeviceScore
	loaders atomic.Int32 // Running goroutines of loadConcurrently
}

// startLookup returns the argument for finishLookup.
func (d *deviceReads) startLookup() int64 { return d.count.Load() }

// finishLookup updates the score. It is approximate: the read may belong to another goroutine, and
// concurrent updates may be lost.
func (d *deviceReads) finishLookup(countAtStart int64) {
	switch score := d.score.Load(); {
	case d.count.Load() != countAtStart:
		d.score.Store(min(score+waitScore, maxDeviceScore))
	case score > 0:
		d.score.Store(score - 1)
	}
}

// decayScore halves the score, which lookups do not lower while the record cache serves all reads.
func (d *deviceReads) decayScore() { d.score.Store(d.score.Load() / 2) }

// IsDeviceBound implements store.Engine.
func (e *Engine) IsDeviceBound() bool { return e.db.device.score.Load() >= deviceBoundScore }

// loadConcurrently reads the uncached records into the record cache, so that their disk reads
// overlap. It stops early if the engine has no loader to spare.
func (e *Engine) loadConcurrently(keys []store.Location) {
	var loaders sync.WaitGroup
	defer loaders.Wait()
	for _, k := range keys {
		if e.mem.seemsCached(k) {
			continue
		}
		if e.db.device.loaders.Add(1) > maxLoaders {
			e.db.device.loaders.Add(-1)
			return
		}
		loaders.Go(func() {
			defer e.db.device.loaders.Add(-1)
			scratch := e.scratch.Get().(*[]byte)
			r := recordRead{at: k, buf: *scratch}
			_ = e.readRecord(&r) // The caller's own read reports any error
			e.releaseScratch(scratch, r.buf)
		})
	}
}

// seemsCached reports whether the record cache probably has a record. It compares only the hash.
func (m *memoryTier) seemsCached(k store.Location) bool {
	mixed := mixHash(k.Bucket, k.Hash)
	s := &m.shards[shardOf(mixed)]
	s.mu.Lock()
	defer s.mu.Unlock()
	entry := cacheEntry(s.cache.guessEntry(uint32(mixed)))
	return entry != nil && (k.HeadOnly || !lacksBody(entry.record()))
}
