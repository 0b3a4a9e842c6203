package redis

import (
	"hash/maphash"
	"sync"

	"unkai"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
)

// A port keeps indexed copies of the large collections that its clients read. A read still asks a quorum, and sends
// the version of its copy. Replicas that have that version omit the value, so the read costs what it returns. The
// cache therefore needs no invalidation, and cannot make a read stale.

const (
	// minCachedBytes is the size from which a lookup is cheaper than copying and parsing the value.
	minCachedBytes = 1 << 10
	// cacheDivisor gives the cache's limit as a part of the account's size.
	cacheDivisor = 8
	// entryOverhead is the memory of an entry, apart from its key and its collection.
	entryOverhead = 200
)

// valueID identifies a value of a key. Replicas that are all restored from snapshots can repeat a ballot, so it also
// covers their processes.
type valueID struct {
	ballot  unkai.Ballot
	epoch   unkai.Epoch
	bootIDs uint64 // Their sum
}

// cachedCollection is immutable.
type cachedCollection struct {
	id valueID
	// decoded is nil until a second read finds the same value. A collection that changes between its reads is thus
	// never copied.
	decoded *rediskey.Collection
}

func (e *cachedCollection) size(key string) int {
	if e.decoded == nil {
		return entryOverhead + len(key)
	}
	return entryOverhead + len(key) + e.decoded.Size()
}

// collectionCache is safe for concurrent use. It evicts random entries, so a hit needs no write.
type collectionCache struct {
	limit int
	seed  maphash.Seed

	mu    sync.RWMutex // Guards the fields below
	byKey map[string]*cachedCollection
	bytes int
}

func newCollectionCache(accountSize int64) *collectionCache {
	return &collectionCache{
		limit: int(accountSize / cacheDivisor),
		seed:  maphash.MakeSeed(),
		byKey: map[string]*cachedCollection{},
	}
}

func (c *collectionCache) get(key []byte) *cachedCollection {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.byKey[string(key)]
}

// put replaces a key's entry, or removes it if e is nil.
func (c *collectionCache) put(key string, e *cachedCollection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(key)
	if e == nil {
		return
	}
	c.bytes += e.size(key)
	for other := range c.byKey {
		if c.bytes <= c.limit {
			break
		}
		c.removeLocked(other)
	}
	c.byKey[key] = e
}

func (c *collectionCache) removeLocked(key string) {
	if old := c.byKey[key]; old != nil {
		c.bytes -= old.size(key)
		delete(c.byKey, key)
	}
}

// sumBootIDs returns valueID.bootIDs for a stored key.
func (s *Server) sumBootIDs(key []byte) (sum uint64) {
	for _, id := range s.Topology().LocateKey(s.addKeyPrefix(key), new(unkai.Placement)).Route.Members {
		sum += s.Network.BootID(id)
	}
	return sum
}

// offerCached returns the entry for a read's key, or nil. It puts the version of a cached value in op.
func (s *Server) offerCached(op *unkai.Op) *cachedCollection {
	e := s.collections.get(op.Key)
	if e != nil && e.decoded != nil && e.id.bootIDs == s.sumBootIDs(op.Key) {
		op.KnownBallot, op.KnownEpoch = e.id.ballot, e.id.epoch
	}
	return e
}

// resolveCached returns the decoded value of a successful read, or nil if the cache lacks it. e comes from offerCached.
func (s *Server) resolveCached(e *cachedCollection, key []byte, res *unkai.Result) *rediskey.Collection {
	if res.HasKnownValue {
		return e.decoded
	}
	const maxIndexFactor = 8 // A member of two bytes takes sixteen in an entry
	item := &res.Item
	fits := len(item.Value) >= minCachedBytes && len(item.Value) <= s.collections.limit/maxIndexFactor
	if !fits || rediskey.IsString(item.Flags) {
		if e != nil {
			s.collections.put(string(key), nil)
		}
		return nil
	}
	if res.Ballot == 0 || s.Topology().FeatureLevel() < topology.KnownReadLevel {
		return nil
	}
	next := &cachedCollection{id: valueID{res.Ballot, res.Epoch, s.sumBootIDs(key)}}
	if latest := s.collections.get(key); latest != nil && latest.id == next.id {
		if latest.decoded != nil { // Another connection has added it
			return latest.decoded
		}
		decoded, err := rediskey.DecodeCollection(item.Flags, item.Value)
		if err != nil { // The command reports it
			return nil
		}
		next.decoded = decoded.Indexed(s.collections.seed)
	}
	s.collections.put(string(key), next)
	return next.decoded
}
