package limits

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/test/testenv"
)

// countingStore counts the entries that scans yield.
type countingStore struct {
	*memory.Engine
	t     *testing.T
	read  int
	next  uint64
	flags uint32 // Of new items
}

const testBuckets = 16

func countYields[T any](s *countingStore, entries iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for e, err := range entries {
			if s.read++; !yield(e, err) {
				return
			}
		}
	}
}

func (s *countingStore) PeekHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return countYields(s, s.Engine.PeekHeads(b, ranges))
}

func (s *countingStore) ScanDue(b kv.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
	return countYields(s, s.Engine.ScanDue(b, from, to))
}

func (s *countingStore) WriteDone(w *store.Write) {
	if w.Err != nil {
		s.t.Fatal(w.Err)
	}
}

// add stores n new keys, whose expiration times are returned by expiry.
func (s *countingStore) add(prefix string, n int, expiry func(i int) int64) {
	for i := range n {
		s.next++
		hash := s.next * 0x9e3779b97f4a7c15
		s.Write(&store.Write{
			Bucket: kv.Bucket(hash >> 60), Hash: hash, Key: fmt.Append(nil, prefix, s.next), Callback: s,
			Record: store.Record{Ballot: 1, Promise: 1, Epoch: 1, Item: kv.Item{CAS: 1, Flags: s.flags, Expiry: expiry(i)}},
		})
	}
}

func newCountingStore(t *testing.T) (*countingStore, *search) {
	engine, err := memory.Open(memory.Config{Buckets: testBuckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	s := &countingStore{Engine: engine, t: t}
	q := &search{engine: s, top: &topology.View{Buckets: testBuckets}, now: 100, matches: func(key []byte) bool { return bytes.HasPrefix(key, []byte("cache:")) }}
	q.fetchAccesses = func([]candidate) {}
	for b := range testBuckets {
		q.buckets = append(q.buckets, kv.Bucket(b))
	}
	return s, q
}

// evict deletes up to n picked keys, and returns their expiration times.
func (s *countingStore) evict(pick func(*search, int64) ([]candidate, bool, error), q *search, n int) (expiries []int64) {
	for len(expiries) < n {
		victims, exhausted, err := pick(q, 100)
		if err != nil {
			s.t.Fatal(err)
		}
		if exhausted {
			break
		}
		for _, v := range victims {
			if !bytes.HasPrefix(v.key, []byte("cache:")) {
				s.t.Fatalf("picked %s", v.key)
			}
			expiries = append(expiries, v.expiry)
			s.Write(&store.Write{
				Bucket: v.bucket, Hash: v.hash, Key: v.key, ExpectedBallot: 1, ExpectedPromise: 1, Callback: s,
				Record: store.Record{Ballot: 2, Promise: 2, Epoch: 1, Tombstone: true},
			})
		}
	}
	return expiries
}

func TestSamplerFindsEveryKey(t *testing.T) {
	for _, maxKnownBytes := range []int{1000, maxKeySetBytes} {
		s, q := newCountingStore(t)
		q.maxKnownBytes = maxKnownBytes
		s.add("cache:", 5000, func(i int) int64 { return int64(i%2) * 1000 })
		s.add("other:", 500, func(int) int64 { return 0 })
		var p sampler
		n := len(s.evict(p.pickVictims, q, 2000))
		s.add("cache:", 500, func(int) int64 { return 0 }) // Unobserved, like a bulk install
		if n += len(s.evict(p.pickVictims, q, 1e6)); n != 5500 || p.known.isActive.Load() != (maxKnownBytes > 1000) {
			t.Errorf("with %d bytes: picked %d keys; they are in memory: %t", maxKnownBytes, n, p.known.isActive.Load())
		}
	}
}

// earlyDueStore lists every key with a TTL as due, as if each TTL had been extended.
type earlyDueStore struct{ store.Engine }

func (s earlyDueStore) ScanDue(b kv.Bucket, from, _ int64) iter.Seq2[store.DueEntry, error] {
	return s.Engine.ScanDue(b, from, store.MaxDue)
}

func TestExpiredPickerTakesOnlyExpiredKeys(t *testing.T) {
	s, q := newCountingStore(t)
	q.engine = earlyDueStore{s}
	s.add("cache:", 200, func(i int) int64 { return int64(i) * 2 })
	if got := s.evict(new(expiredPicker).pickVictims, q, 1e6); len(got) != 50 || slices.Max(got) != 100 {
		t.Errorf("picked %v", got)
	}
}

// testCache is a Limiter over a real store, with keys of equal size. It needs virtual time.
type testCache struct {
	*Limiter
	store  *countingStore
	keys   map[string]bool
	ballot kv.Ballot
}

const testKeyLen = len("cache:0000000")

func newTestCache(t *testing.T, capacity int) *testCache {
	c := &testCache{keys: map[string]bool{}}
	c.store, _ = newCountingStore(t)
	c.Limiter = New(Config{
		Self:     1,
		Topology: newCacheTopology(t, new(int64(capacity*testKeyLen))),
		Engine:   c.store,
		Earliest: func() int64 { return 1 },
		OnEvict:  func([]byte) {},
		NamespaceBytes: func([]byte) replica.LocalBytes {
			return replica.LocalBytes{Bytes: int64(len(c.keys) * testKeyLen), Buckets: testBuckets}
		},
		Route: func(b *kv.Batch) {
			key := b.Ops[len(b.Results)].Key
			delete(c.keys, string(key))
			c.write(key, store.Record{Tombstone: true})
			b.Results = append(b.Results, kv.Result{Status: kv.OK})
		},
	})
	return c
}

func (c *testCache) write(key []byte, rec store.Record) {
	space := c.cfg.Topology().Space()
	w := store.Write{Bucket: space.Bucket(space.Hash(key)), Hash: space.Hash(key), Key: key, Callback: c.store}
	old, err := c.store.Head(w.Bucket, w.Hash, key)
	if err != nil {
		c.store.t.Fatal(err)
	}
	c.ballot++
	rec.Ballot, rec.Promise, rec.Epoch = c.ballot, c.ballot, 1
	w.Record, w.ExpectedBallot, w.ExpectedPromise = rec, old.Record.Ballot, old.Record.Promise
	c.store.Write(&w)
	c.OnWrite(w.Bucket, w.Hash, key, rec)
}

// fetch reads key n, and stores it after a miss. It returns 1 for a hit and 0 for a miss.
func (c *testCache) fetch(n int) int {
	key := fmt.Appendf(nil, "cache:%07d", n)
	if c.keys[string(key)] {
		c.OnRead(c.cfg.Topology().Space().Hash(key), key)
		return 1
	}
	time.Sleep(time.Millisecond)
	c.keys[string(key)] = true
	c.write(key, store.Record{Item: kv.Item{CAS: 1}})
	for c.runPass(c.currentPlan()) {
	}
	return 0
}

func (c *testCache) fetchRange(first, end int) (hits int) {
	for n := first; n < end; n++ {
		hits += c.fetch(n)
	}
	return hits
}

func TestHitRateMatchesLRU(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		const capacity = 500
		c, zipf := newTestCache(t, capacity), rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.01, 1, 10*capacity)
		var lru []int
		hits, lruHits := 0, 0
		for range 30_000 {
			n := int(zipf.Uint64())
			hits += c.fetch(n)
			if i := slices.Index(lru, n); i >= 0 {
				lruHits++
				lru = slices.Delete(lru, i, i+1)
			}
			lru = append(lru[max(0, len(lru)+1-capacity):], n)
		}
		if hits < lruHits {
			t.Errorf("%d hits, but exact LRU has %d", hits, lruHits)
		}
	})
}

func TestFormerlyPopularKeysGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCache(t, 1000)
		for range maxReads {
			c.fetchRange(0, 900)
		}
		c.fetchRange(1000, 1400)
		if hits := c.fetchRange(1000, 1400); hits < 390 {
			t.Errorf("%d of 400 new keys remain", hits)
		}
	})
}

// The keys of other namespaces are scanned about once, however often the cache is refilled.
func TestEvictionCostIsIndependentOfOtherKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const others, writes = 20_000, 3000
		c := newTestCache(t, 200)
		c.store.add("other:", others, func(int) int64 { return 0 })
		c.fetchRange(0, writes)
		if limit := others + samplesPerVictim*writes; c.store.read > limit || len(c.keys) > 200 {
			t.Errorf("%d keys remain after reading %d records, want at most %d", len(c.keys), c.store.read, limit)
		}
	})
}

// Waiting writes get space although the scan has not reached any key of the cache.
func TestWaitingWritesDoNotDependOnTheScan(t *testing.T) {
	s, q := newCountingStore(t)
	q.maxKnownBytes, q.hasWaitingWrites = maxKeySetBytes, true
	s.add("other:", 2*maxStepRecords, func(int) int64 { return 0 })
	var p sampler
	p.restart(q)
	for i := range uint64(minSample) {
		w := store.Write{Bucket: testBuckets - 1, Hash: ^i, Key: fmt.Append(nil, "cache:", i), Callback: s}
		w.Record = store.Record{Ballot: 1, Promise: 1, Epoch: 1, Item: kv.Item{CAS: 1}}
		s.Write(&w)
		p.known.putKey(w.Hash, newKeyVersion(w.Bucket, w.Key, &w.Record))
	}
	if victims, exhausted, err := p.pickVictims(q, 1); len(victims) != 1 || exhausted || err != nil {
		t.Errorf("got %d victims, exhausted: %t, %v", len(victims), exhausted, err)
	}
}

func TestAccessTableIsBoundedAndKeepsReadKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items, hot = 10_000, 12345
		table, r := newAccessTable(), rand.New(rand.NewPCG(1, 2))
		table.recordAccess(hot, maxReads)
		for range 20 * items {
			table.recordAccess(tagOf(r.Uint64()), 0)
			table.growIfCrowded(items)
		}
		if n := len(*table.sets.Load()) * setEntries; n < 2*items || n > 4*items || table.lookUp(hot, table.now()).reads != maxReads {
			t.Errorf("%d entries, and the hot key has %+v", n, table.lookUp(hot, table.now()))
		}
	})
}

func TestCollectionsWithoutTTLAreEvictedLast(t *testing.T) {
	for _, maxKnownBytes := range []int{0, 1 << 20} {
		s, q := newCountingStore(t)
		q.maxKnownBytes = maxKnownBytes
		s.flags = rediskey.SortedSetFlags
		s.add("cache:", 1000, func(i int) int64 { return int64(i % 10 * 1000) })
		expiries := s.evict(new(sampler).pickVictims, q, 1000)
		if first := slices.Index(expiries, 0); len(expiries) != 1000 || first != 900 {
			t.Errorf("evicted %d keys, and the first without a TTL after %d", len(expiries), first)
		}
	}
}

// A new topology makes a cache scan the store again only if it changes that cache's keys.
func TestSamplerIgnoresOtherPrefixes(t *testing.T) {
	s, q := newCountingStore(t)
	s.add("cache:", 100, func(int) int64 { return 0 })
	q.prefix, q.maxKnownBytes = []byte("cache:"), maxKeySetBytes
	top := topology.New(1, testBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	flush := func(prefix string) (topology.Topology, error) {
		return top.FlushKeys(topology.FlushScope{Prefix: []byte(prefix)}, 0)
	}
	addCache := func(prefix string) (topology.Topology, error) {
		return top.UpdateNamespace([]byte(prefix), topology.NamespaceUpdate{Evict: new(true)}, 0)
	}
	var p sampler
	for _, step := range []struct {
		change    func(string) (topology.Topology, error)
		prefix    string
		wantsScan bool
	}{
		{addCache, "cache:", true}, {flush, "other:", false}, {addCache, "other:", false},
		{addCache, "cache:child:", true}, {flush, "cache:", true},
	} {
		next, err := step.change(step.prefix)
		if err = errors.Join(err, next.Seal()); err != nil {
			t.Fatal(err)
		}
		top, q.top, s.read = next, &next.View, 0
		q.maxKnownBytes--
		if err := p.loadKeys(q); err != nil || (s.read > 0) != step.wantsScan {
			t.Errorf("after a change of %s: read %d records: %v", step.prefix, s.read, err)
		}
	}
}

// A rejected write makes a full namespace look for expired keys. That must not read the buckets that have none.
func TestExpiredPickerSkipsBucketsWithoutExpiredKeys(t *testing.T) {
	s, q := newCountingStore(t)
	q.engine = earlyDueStore{s}
	q.mayHaveExpired = func(kv.Bucket, int64) bool { return false }
	s.add("cache:", 200, func(int) int64 { return 1000 })
	if _, exhausted, err := new(expiredPicker).pickVictims(q, 100); !exhausted || err != nil || s.read > 0 {
		t.Errorf("read %d entries; exhausted: %t, %v", s.read, exhausted, err)
	}
}
