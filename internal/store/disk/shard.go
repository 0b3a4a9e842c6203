package disk

import (
	"errors"
	"sync"
	"sync/atomic"

	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// shardCount is 64 so that a set of shards fits in one word.
const shardCount = 64

// memoryTier holds the records in front of Pebble: the pending writes and the cache. A write's weight is its
// approximate size in memory.
type memoryTier struct {
	shards        [shardCount]shard
	cacheIndexes  [shardCount][]uint64 // Each shard's cache.index; Prefetch uses only the addresses
	sortedRuns    sortedRunSet
	baseCounts    atomic.Pointer[store.Counts] // Counts at Open minus dropped buckets; Stats adds the shards' deltas
	dirtyShards   atomic.Uint64                // Bit set of the shards with queued writes
	pendingBytes  atomic.Int64                 // Weight of all writes that are not durable yet
	replacedBytes atomic.Int64                 // Size of the records that those writes replace
}

// shard holds the pending writes and cached records for one part of the key space.
// The committer reads the in-flight buffer without the lock, because its records no longer change.
//
// Writers append to the active buffer. The committer swaps the two buffers, writes the one in flight to Pebble, and
// then moves its records into the cache (commit.go).
type shard struct {
	// The fields that every read uses come first, and are prefetched.
	mu   sync.Mutex // Guards all fields, except as noted above
	hits int64      // Reads that did not need Pebble
	// filters has one bit per key in each buffer, chosen by hash. Most reads can skip the buffers.
	filters [2]uint64
	cache   cache

	buffers     [2]writeBuffer
	active      int          // buffers[active] takes new writes; the other is in flight or empty
	counts      store.Counts // The change that all writes since Open have made
	takenCounts store.Counts // The part of counts that commit groups have already taken
	writes      int64        // Applied since Open
	eagerWrites int64        // Queued writes without LazySync
	misses      int64        // Lookups in Pebble
	// versions counts applied writes, in slots chosen by hash. A goroutine that reads Pebble
	// without the lock uses it to detect that the result is stale.
	versions [256]uint32
	absent   negativeCache
	// lastLookupMissed predicts that the next Pebble lookup will also find nothing.
	lastLookupMissed bool
	retainShift      uint8 // See retainShiftFor

	_ [64]byte // Prevents false sharing with the next shard
}

// mixHash spreads the hash and the bucket over all 64 bits, even if the caller's hash is weak.
func mixHash(b kv.Bucket, hash uint64) uint64 {
	x := (hash ^ uint64(b)<<48) * 0x9e3779b97f4a7c15
	x ^= x >> 32
	return x * 0xd6e8feb86659fd93
}

// These functions use separate bits of a mixed hash: the top 6, the next 8 and the next 6. The hash
// tables use the low 32.
func shardOf(mixed uint64) int       { return int(mixed >> 58) }
func versionSlot(mixed uint64) uint8 { return uint8(mixed >> 50) }
func filterBit(mixed uint64) uint64  { return 1 << (mixed >> 44 % 64) }

func (s *shard) activeBuffer() *writeBuffer   { return &s.buffers[s.active] }
func (s *shard) inFlightBuffer() *writeBuffer { return &s.buffers[1-s.active] }

// findPending returns a key's newest write that is not yet durable, or nil.
func (s *shard) findPending(id keyID, key []byte) (*writeBuffer, *pendingEntry) {
	if (s.filters[0]|s.filters[1])&filterBit(id.mixed) == 0 {
		return nil, nil
	}
	if entry := s.activeBuffer().findEntry(id, key); entry != nil {
		return s.activeBuffer(), entry
	}
	if entry := s.inFlightBuffer().findEntry(id, key); entry != nil {
		return s.inFlightBuffer(), entry
	}
	return nil, nil
}

// findRecord returns a key's stored record from the pending writes, the sorted runs or the cache, in that
// order. raw is empty if the key is known to be absent. It records r's access, and fills in the
// metadata of r's result. The caller holds s.mu.
func (m *memoryTier) findRecord(s *shard, id keyID, r *recordRead) (raw []byte, isKnown bool) {
	f := &r.result
	if p, entry := s.findPending(id, r.at.Key); entry != nil {
		f.Unsynced = true
		if !entry.isPurge() {
			f.Fetched, f.LastAccess = entry.fetched, entry.lastAccess
		}
		if r.access != store.NoAccess {
			entry.fetched, entry.lastAccess = true, uint32(r.access)
		}
		return p.recordOf(entry), true
	}
	if raw := m.sortedRuns.findRecord(id.bucket, r.at.Hash, r.at.Key); raw != nil {
		f.Unsynced = true
		return raw, true
	}
	if entry, _ := s.cache.findEntry(id, r.at.Key); entry != nil {
		f.Fetched, f.LastAccess = entry.hasFlag(flagFetched), entry.lastAccess()
		if r.access != store.NoAccess {
			entry.setFlag(flagFetched|flagRecent, true)
			entry.setLastAccess(uint32(r.access))
		}
		return entry.record(), true
	}
	return nil, s.absent.hasKey(id, r.at.Key)
}

// invalidateLookups invalidates running and negatively cached Pebble lookups of a key.
func (s *shard) invalidateLookups(mixed uint64) {
	s.versions[versionSlot(mixed)]++
	s.absent.invalidateKey(mixed)
}

// applyWrite queues an admitted write and updates the counts.
func (s *shard) applyWrite(id keyID, w *store.Write, next *replacement, old *recordState) {
	s.counts.Sub(store.CountRecord(old.kind, len(w.Key)+old.payloadLen))
	s.counts.Add(store.CountRecord(next.record.Kind(), len(w.Key)+next.payloadLen()))
	s.writes++
	s.invalidateLookups(id.mixed)
	s.filters[s.active] |= filterBit(id.mixed)
	s.activeBuffer().addWrite(id, w, next, old)
}

// startCommit swaps the buffers, which puts the queued writes in flight, and returns their count
// delta.
func (s *shard) startCommit() store.Counts {
	if invariants.Enabled && len(s.inFlightBuffer().entries) > 0 {
		invariants.Fail("a commit group starts while another is in flight")
	}
	s.active = 1 - s.active
	delta := s.counts
	delta.Sub(s.takenCounts)
	s.takenCounts = s.counts
	return delta
}

// finishCommit moves the now durable records into the cache. It returns the writes to complete and
// their weight. dropCounts counts the drops of each bucket. A drop invalidates the bucket's cached records.
func (s *shard) finishCommit(dropCounts []atomic.Uint32) (*store.Write, int64) {
	p := s.inFlightBuffer()
	for i := range p.entries {
		entry := &p.entries[i]
		if entry.dead { // A later entry of this buffer has replaced it
			continue
		}
		id, key := keyID{entry.mixed, dropCounts[entry.bucket].Load(), entry.bucket}, p.keyOf(entry)
		if s.activeBuffer().findEntry(id, key) != nil {
			continue // A newer write is queued and will update the cache
		}
		if !entry.isPurge() && !entry.skipsCache {
			s.cache.putRecord(id, key, p.recordOf(entry), entryMeta{
				ballot: entry.ballot, kind: entry.kind, payloadLen: int(entry.payloadLen),
				lastAccess: entry.lastAccess, fetched: entry.fetched,
			})
		} else {
			s.cache.removeRecord(id, key)
		}
	}
	s.filters[1-s.active] = 0
	return p.reset(s.retainShift)
}

func (m *memoryTier) freeCaches() error {
	var err error
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		err = errors.Join(err, s.cache.close())
		s.mu.Unlock()
	}
	return err
}
