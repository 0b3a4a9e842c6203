package limits

import (
	"bytes"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// maxStepRecords limits the records or index entries that one pass reads for a target.
// A long search for one target would otherwise delay the others.
// The next pass continues the search. An expiredPicker checks the limit only between buckets.
const maxStepRecords = 1 << 14

// search describes the keys that one pass may remove from a target, and where to look for them.
//
// A pass gives its search to an expiredPicker, or to a sampler if live keys may be evicted.
type search struct {
	matches          func(key []byte) bool // Whether the key belongs to the target
	prefix           []byte                // Of all such keys
	expiredOnly      bool                  // No live key may be removed
	hasWaitingWrites bool                  // Rejected writes wait for this pass

	engine  store.Engine
	top     *topology.View
	buckets []kv.Bucket
	now     int64 // A lower bound of the time, in Unix milliseconds
	// fetchAccesses sets the access field of candidates.
	fetchAccesses func([]candidate)
	// mayHaveExpired is Config.MayHaveExpired.
	mayHaveExpired func(b kv.Bucket, now int64) bool
	// maxKnownBytes limits the memory of a keySet.
	maxKnownBytes int
}

func (s *search) hasExpired(expiry int64) bool { return expiry != 0 && expiry <= s.now }

// keyVersion identifies the item that a key had when it was last seen.
type keyVersion struct {
	key    []byte
	ballot kv.Ballot
	expiry int64
	epoch  kv.Epoch
	bucket kv.Bucket
	// goesLast marks a list, set or sorted set without a TTL. It may list the entries of a cache tag, so
	// it is rarely read, and its loss would let those entries survive a flush of the tag.
	goesLast bool
}

func newKeyVersion(b kv.Bucket, key []byte, rec *store.Record) keyVersion {
	goesLast := rec.Item.Expiry == 0 && rediskey.IsCollection(rec.Item.Flags)
	return keyVersion{
		key: key, ballot: rec.Ballot, expiry: rec.Item.Expiry, epoch: rec.Epoch, bucket: b, goesLast: goesLast,
	}
}

// candidate is a key that may be removed.
type candidate struct {
	keyVersion
	hash   uint64
	access access
	score  float64 // The highest is evicted first
	// reload sets these fields.
	cas  uint64
	size int64
}

// reload updates a candidate from the store, and reports whether its key has a visible item. A
// corrupt record is left to repair.
func (s *search) reload(c *candidate) bool {
	found, err := s.engine.Head(c.bucket, c.hash, c.key)
	rec := &found.Record
	if err != nil || !s.isVisible(c.key, rec) {
		return false
	}
	c.keyVersion = newKeyVersion(c.bucket, c.key, rec)
	c.cas, c.size = rec.Item.CAS, int64(len(c.key)+found.ValueLen)
	if found.CausalMetaLen == 0 { // A strong key
		c.cas = s.top.VisibleCAS(rec.Epoch, c.cas)
	}
	return true
}

// isStored reports whether the candidate's key still has an item with the same expiration time.
func (s *search) isStored(c candidate) bool {
	expiry := c.expiry
	return s.reload(&c) && c.expiry == expiry
}

// isVisible reports whether rec may hold an item that clients can read, apart from its expiration.
func (s *search) isVisible(key []byte, rec *store.Record) bool {
	return rec.Ballot != 0 && !rec.Tombstone && !s.isFlushed(key, rec.Epoch)
}

// isFlushed reports whether a flush has certainly hidden a record of the given epoch.
func (s *search) isFlushed(key []byte, epoch kv.Epoch) bool {
	if !s.top.IsFlushed(key, epoch) {
		return false
	}
	// A late write comes from a node that missed the flush, and survives it. The header does not show whether
	// a write is late, and a late write must remain evictable.
	return s.top.FlushOf(key).Late.IsZero() || !s.top.IsEventual(key)
}

// expiredPicker finds expired keys in the due index, one bucket after another.
type expiredPicker struct {
	nextBucket   int // Index in search.buckets
	emptyBuckets int // Buckets read since the last pick
}

// pickVictims returns keys that together have about wanted bytes. It may return none although more
// exist. exhausted means that none exist.
func (p *expiredPicker) pickVictims(s *search, wanted int64) (victims []candidate, exhausted bool, err error) {
	read := 0
	for i := 0; i < len(s.buckets) && read < maxStepRecords; i++ {
		p.nextBucket = (p.nextBucket + 1) % len(s.buckets)
		p.emptyBuckets++
		b := s.buckets[p.nextBucket]
		if s.mayHaveExpired != nil && !s.mayHaveExpired(b, s.now) {
			continue
		}
		for e, err := range s.engine.ScanDue(b, store.MinExpiry, s.now) {
			if err != nil {
				return nil, false, err
			}
			read++
			// An entry is earlier than its record if the TTL has been extended.
			c := candidate{key: e.Key, bucket: b, hash: e.Hash}
			if !s.matches(e.Key) || !s.reload(&c) || !s.hasExpired(c.expiry) {
				continue
			}
			c.key = bytes.Clone(e.Key)
			victims = append(victims, c)
			p.emptyBuckets = 0
			wanted -= c.size
			if wanted <= 0 || len(victims) == maxDeletesPerPass {
				return victims, false, nil
			}
		}
	}
	exhausted = p.emptyBuckets >= len(s.buckets)
	if exhausted {
		p.emptyBuckets = 0
	}
	return victims, exhausted, nil
}
