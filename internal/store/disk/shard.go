package disk

import (
	"errors"
	"sync"
	"sync/atomic"

	"unkai"
	"unkai/internal/store"
)

// shardCount is 64 so that a set of shards fits in one word.
const shardCount = 64

// memoryTier holds the records in front of Pebble: the pending writes and the cache.
type memoryTier struct {
	shards        [shardCount]shard
	cacheIndexes  [shardCount][]uint64 // Each shard's cache.index; Prefetch uses only the addresses
	runs          runSet
	baseCounts    atomic.Pointer[counts] // Counts at Open minus dropped buckets; Stats adds the shards' deltas
	dirtyShards   atomic.Uint64          // Bit set of the shards with queued writes
	pendingBytes  atomic.Int64           // Weight of all writes that are not durable yet
	replacedBytes atomic.Int64           // Size of the records that those writes replace
}

// shard holds the pending writes and cached records for one part of the key space.
type shard struct {
	// The fields that every read uses come first, and are prefetched.
	mu   sync.Mutex
	hits int64
	// filters has one bit per key in each buffer, chosen by hash. Most reads can skip the buffers.
	filters [2]uint64
	cache   cache

	buffers     [2]writeBuffer
	active      int // buffers[active] takes new writes; the other is in flight or empty
	counts      counts
	takenCounts counts // The part of counts that commit groups have already taken
	writes      int64
	misses      int64
	// versions counts applied writes, in slots chosen by hash. A goroutine that reads Pebble
	// without the lock uses it to detect that the result is stale.
	versions [256]uint32
	absent   negativeCache
	// lastLookupMissed predicts that the next Pebble lookup will also find nothing.
	lastLookupMissed bool
	retainShift      uint8 // See retainShiftFor

	_ [64]byte
}

// mixHash spreads the hash and the bucket over all 64 bits, even if the caller's hash is weak.
func mixHash(b unkai.Bucket, hash uint64) uint64 {
	x := (hash ^ uint64(b)<<48) * 0x9e3779b97f4a7c15
	x ^= x >> 32
	return x * 0xd6e8feb86659fd93
}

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

// recordState is what a write needs to know about the record that it replaces.
type recordState struct {
	ballot, promise unkai.Ballot
	kind            store.Kind
	payloadLen      int // store.Record.Len
	hasCausalMeta   bool
	due             int64  // store.DueTime
	raw             []byte // The encoded record if it is in memory; valid while the shard is locked
}

func stateOf(r *store.Record) recordState {
	return recordState{r.Ballot, r.Promise, r.Kind(), r.Len(), len(r.CausalMeta) > 0, store.DueTime(r), nil}
}

// stateInMemory returns a key's state if it is in a write buffer or the cache.
func (s *shard) stateInMemory(id keyID, key []byte) (recordState, bool) {
	if p, entry := s.findPending(id, key); entry != nil {
		raw := p.recordOf(entry)
		return recordState{entry.ballot, entry.promise, entry.kind, int(entry.payloadLen), store.HasCausalMeta(raw), entry.due, raw}, true
	}
	if slot := s.cache.findSlot(id, key); slot >= 0 {
		entry := s.cache.entryAt(slot)
		raw := entry.record()
		return recordState{entry.ballot(), entry.promise(), entry.kind(), entry.payloadLen(), store.HasCausalMeta(raw), store.PeekDueTime(key, raw), raw}, true
	}
	return recordState{}, false
}

// invalidateLookups invalidates running and negatively cached Pebble lookups of a key.
func (s *shard) invalidateLookups(mixed uint64) {
	s.versions[versionSlot(mixed)]++
	s.absent.invalidateKey(mixed)
}

// applyWrite queues an admitted write and updates the counts.
func (s *shard) applyWrite(id keyID, w *store.Write, terms []store.TermEntry, old recordState, now uint32) {
	s.counts.sub(countOf(old.kind, len(w.Key)+old.payloadLen))
	s.counts.add(countOf(w.Record.Kind(), len(w.Key)+w.Record.Len()))
	s.writes++
	s.invalidateLookups(id.mixed)
	s.filters[s.active] |= filterBit(id.mixed)
	s.activeBuffer().addWrite(id, w, terms, old.due, now)
}

// startCommit swaps the buffers, which puts the queued writes in flight, and returns their count
// delta.
func (s *shard) startCommit() counts {
	s.active = 1 - s.active
	delta := s.counts
	delta.sub(s.takenCounts)
	s.takenCounts = s.counts
	return delta
}

// finishCommit moves the now durable records into the cache. It returns the writes to complete and
// their weight.
func (s *shard) finishCommit(bucketGens []atomic.Uint32) (*store.Write, int64) {
	p := s.inFlightBuffer()
	for i := range p.entries {
		entry := &p.entries[i]
		if entry.dead {
			continue
		}
		id, key := keyID{entry.mixed, bucketGens[entry.bucket].Load(), entry.bucket}, p.keyOf(entry)
		if s.activeBuffer().findEntry(id, key) != nil {
			continue // A newer write is queued and will update the cache
		}
		if !entry.isPurge() {
			s.cache.putRecord(id, key, p.recordOf(entry), entryMeta{
				ballot: entry.ballot, kind: entry.kind, payloadLen: int(entry.payloadLen),
				lastAccess: entry.lastAccess, fetched: entry.fetched,
			})
		} else if slot := s.cache.findSlot(id, key); slot >= 0 {
			s.cache.removeSlot(slot)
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
