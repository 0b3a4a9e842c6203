package redis

import (
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
)

// A port keeps indexed copies of the large collections that its clients read. A read still asks a quorum, and sends
// the version of its copy. Replicas that have that version omit the value, so the cost of a read depends on the size
// of its reply, and not on that of the collection. The cache needs no invalidation, and cannot make a read stale.

const (
	// minCachedBytes is the size from which a lookup is cheaper than copying and parsing the value.
	minCachedBytes = 1 << 10
	// cacheDivisor gives the cache's limit as a part of the account's size.
	cacheDivisor = 8
	// entryOverhead is the memory of an entry, apart from its key and its collection.
	entryOverhead = 200
)

// valueID identifies a value of a key. The ballot and the epoch are not enough, because replicas that have all been
// restored from snapshots can reuse a ballot for another value. A restore restarts the replicas, so the ID also
// includes their boot IDs.
type valueID struct {
	ballot  kv.Ballot
	epoch   kv.Epoch
	bootIDs uint64 // See sumBootIDs
}

// cachedCollection is immutable, except for users.
type cachedCollection struct {
	id valueID
	// decoded is nil until a second read finds the same value. A collection that changes between its reads is thus
	// never copied.
	decoded *rediskey.Collection
	bytes   int
	users   atomic.Int32 // The steps that refer to it
}

// release ends the use of an entry from collectionCache.acquire. e may be nil.
func (e *cachedCollection) release() {
	if e != nil {
		e.users.Add(-1)
	}
}

// collectionCache is safe for concurrent use. It evicts random entries, so a hit needs no exclusive lock.
type collectionCache struct {
	limit int
	seed  maphash.Seed

	mu    sync.RWMutex // Guards the fields below
	byKey map[string]*cachedCollection
	// retired holds the removed entries that are still in use. They count against the limit, because a stalled client
	// can keep them for long.
	retired []*cachedCollection
	bytes   int
}

func newCollectionCache(accountSize int64) *collectionCache {
	return &collectionCache{
		limit: int(accountSize / cacheDivisor),
		seed:  maphash.MakeSeed(),
		byKey: map[string]*cachedCollection{},
	}
}

// acquire returns a key's entry, or nil. The caller must release it.
func (c *collectionCache) acquire(key []byte) *cachedCollection {
	c.mu.RLock()
	defer c.mu.RUnlock()
	e := c.byKey[string(key)]
	if e != nil {
		e.users.Add(1)
	}
	return e
}

// put removes a key's entry, and adds e if it is not nil and fits.
func (c *collectionCache) put(key string, e *cachedCollection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retired = slices.DeleteFunc(c.retired, c.tryFreeLocked)
	c.removeLocked(key)
	if e == nil {
		return
	}
	e.bytes = entryOverhead + len(key)
	if e.decoded != nil {
		e.bytes += e.decoded.Size()
	}
	for other := range c.byKey {
		if c.bytes+e.bytes <= c.limit {
			break
		}
		c.removeLocked(other)
	}
	if c.bytes+e.bytes <= c.limit {
		c.bytes += e.bytes
		c.byKey[key] = e
	}
}

func (c *collectionCache) removeLocked(key string) {
	old := c.byKey[key]
	delete(c.byKey, key)
	if old != nil && !c.tryFreeLocked(old) {
		c.retired = append(c.retired, old)
	}
}

// tryFreeLocked stops counting a removed entry, unless its collection is in use.
func (c *collectionCache) tryFreeLocked(e *cachedCollection) bool {
	isFree := e.decoded == nil || e.users.Load() == 0
	if isFree {
		c.bytes -= e.bytes
	}
	return isFree
}

// sumBootIDs returns valueID.bootIDs for a stored key.
func (s *Server) sumBootIDs(key []byte) (sum uint64) {
	for _, id := range s.Topology().LocateKey(s.addKeyPrefix(key), new(kv.Placement)).Route.Members {
		sum += s.Network.BootID(id)
	}
	return sum
}

// offerCached acquires the entry for a read's key, or nil. It puts the version of a cached value in op.
func (s *Server) offerCached(op *kv.Op) *cachedCollection {
	e := s.collections.acquire(op.Key)
	if e != nil && e.decoded != nil && e.id.bootIDs == s.sumBootIDs(op.Key) {
		op.KnownBallot, op.KnownEpoch = e.id.ballot, e.id.epoch
	}
	return e
}

// updateCache records the value that a read has loaded. e comes from offerCached.
func (s *Server) updateCache(e *cachedCollection, key []byte, res *kv.Result) {
	// With its index, a collection of very short members needs about this many times the size of its value.
	const maxIndexFactor = 8
	item := &res.Item
	fits := len(item.Value) >= minCachedBytes && len(item.Value) <= s.collections.limit/maxIndexFactor
	if !fits || rediskey.IsString(item.Flags) {
		if e != nil {
			s.collections.put(string(key), nil)
		}
		return
	}
	if res.Ballot == 0 { // The value has no ID, for example because its key is always-writable or in a group
		return
	}
	// The first read of a value caches only its ID. A second read that finds the same ID adds the decoded collection.
	next := &cachedCollection{id: valueID{res.Ballot, res.Epoch, s.sumBootIDs(key)}}
	latest := s.collections.acquire(key)
	defer latest.release()
	if latest != nil && latest.id == next.id {
		if latest.decoded != nil { // Another read has added it
			return
		}
		decoded, err := rediskey.DecodeCollection(item.Flags, item.Value)
		if err != nil { // The command reports it
			return
		}
		next.decoded = decoded.Indexed(s.collections.seed)
	}
	s.collections.put(string(key), next)
}
