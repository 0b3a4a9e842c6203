package limits

import (
	"bytes"
	"fmt"
	"iter"
	"testing"
	"testing/synctest"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// countingStore counts the entries that scans yield.
type countingStore struct {
	*memory.Engine
	t    *testing.T
	read int
	next uint64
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

func (s *countingStore) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	return countYields(s, s.Engine.Scan(b))
}

func (s *countingStore) ScanDue(b unkai.Bucket, from, to int64) iter.Seq2[store.DueEntry, error] {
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
			Bucket: unkai.Bucket(hash >> 60), Hash: hash, Key: fmt.Append(nil, prefix, s.next), Callback: s,
			Record: store.Record{Ballot: 1, Promise: 1, Epoch: 1, Item: unkai.Item{CAS: 1, Expiry: expiry(i)}},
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
	q := &search{engine: s, top: new(topology.Topology), now: 100, matches: func(key []byte) bool { return bytes.HasPrefix(key, []byte("cache:")) }}
	for b := range testBuckets {
		q.buckets = append(q.buckets, unkai.Bucket(b))
	}
	return s, q
}

// evict deletes up to n picked keys, and returns their expiration times.
func (s *countingStore) evict(p *picker, q *search, n int) (expiries []int64) {
	for len(expiries) < n {
		victims, exhausted, err := p.pickVictims(q, 100)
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

func TestPickerOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, q := newCountingStore(t)
		s.add("cache:", 500, func(int) int64 { return 0 })
		s.add("cache:", 3000, func(i int) int64 { return 1000 + int64(i*7919%2000) })
		s.add("cache:", 2000, func(int) int64 { return 1500 }) // More equal times than a window holds
		s.add("other:", 3000, func(i int) int64 { return int64(i) })
		got := s.evict(new(picker), q, 1e6)
		if len(got) != 5500 {
			t.Fatalf("picked %d keys", len(got))
		}
		for i := 1; i < len(got); i++ {
			if i < 5000 && got[i] < got[i-1] || i >= 5000 && got[i] != 0 {
				t.Fatalf("pick %d expires at %d, after one at %d", i, got[i], got[i-1])
			}
		}
	})
}

// The keys of another namespace are skipped about once, however often the cache is refilled.
func TestPickerCostFollowsEvictions(t *testing.T) {
	for name, expiry := range map[string]int64{"before": 1000, "after": 1e9} {
		synctest.Test(t, func(t *testing.T) {
			const others, rounds, perRound = 20_000, 10, 50
			s, q := newCountingStore(t)
			s.add("other:", others, func(i int) int64 { return expiry + int64(i) })
			var p picker
			for round := range rounds {
				s.add("cache:", perRound, func(i int) int64 { return 1e6 + int64(round*perRound+i) })
				if got := s.evict(&p, q, perRound); len(got) != perRound {
					t.Fatalf("%s: picked %d keys", name, len(got))
				}
			}
			if limit := 3*others + skipsPerPick*rounds*perRound; s.read > limit {
				t.Errorf("other keys expire %s: read %d entries, want at most %d", name, s.read, limit)
			}
		})
	}
}

// unindexedStore is a store of an earlier release, whose due index is still empty.
type unindexedStore struct {
	store.Engine
	store.PersistentDueIndex
}

func (unindexedStore) HasDueIndex(unkai.Bucket) bool { return false }

func (unindexedStore) ScanDue(unkai.Bucket, int64, int64) iter.Seq2[store.DueEntry, error] {
	return func(func(store.DueEntry, error) bool) {}
}

func TestPickerWorksBeforeTheIndexIsBuilt(t *testing.T) {
	s, q := newCountingStore(t)
	q.engine = unindexedStore{Engine: s}
	s.add("cache:", 100, func(int) int64 { return 1000 })
	if got := s.evict(new(picker), q, 1e6); len(got) != 100 {
		t.Errorf("picked %d keys", len(got))
	}
}

func TestPickerTakesOnlyExpiredKeysIfAsked(t *testing.T) {
	s, q := newCountingStore(t)
	q.expiredOnly = true
	s.add("cache:", 200, func(i int) int64 { return int64(i) * 2 })
	if got := s.evict(new(picker), q, 1e6); len(got) != 50 || got[49] != 100 {
		t.Errorf("picked %v", got)
	}
}
