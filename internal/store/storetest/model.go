package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds a property test, which applies random operations to an engine and to maps that model it,
// and compares the two. durable.go uses the same model across reopens.

// model is a reference implementation of an engine.
type model struct {
	buckets    [3]contents
	minBallots [3]kv.Ballot    // Per bucket, the highest promise that Purge has removed
	watermarks [3]kv.Watermark // Per bucket, a bound on purgeable tombstones; the engine only stores it
	clock      uint64          // Last ballot counter used
}

func newModel() *model {
	m := &model{}
	for b := range m.buckets {
		m.buckets[b] = contents{}
	}
	return m
}

// drawRecord generates a record with a ballot above all earlier ones.
func (m *model) drawRecord(t *rapid.T) store.Record {
	m.clock++
	b := kv.MakeBallot(m.clock, kv.Seat(rapid.IntRange(1, 5).Draw(t, "seat")))
	r := store.Record{Ballot: b, Promise: b, Epoch: kv.Epoch(rapid.Uint32().Draw(t, "epoch"))}
	if rapid.IntRange(0, 3).Draw(t, "promised") == 0 {
		r.Promise = b + 1<<20 // A counter that is higher by 16
	}
	kind := rapid.IntRange(0, 6).Draw(t, "kind")
	if kind == 1 { // Only a promise. Kind 0 is a tombstone, and the others are items.
		return store.Record{Promise: b, Epoch: r.Epoch}
	}
	if rapid.IntRange(0, 2).Draw(t, "always writable") == 0 {
		r.Promise = kv.Ballot(rapid.Uint64Range(1, promiseMask-1).Draw(t, "digest")) // Not 0, even if masked
		r.CausalMeta = m.makeBytes(rapid.OneOf(rapid.IntRange(1, 100), rapid.IntRange(1, 100_000)).Draw(t, "causal metadata"))
	}
	if kind == 0 {
		r.Tombstone = true
		return r
	}
	r.Item.CAS = uint64(b)
	if rapid.IntRange(0, 3).Draw(t, "own cas") == 0 {
		r.Item.CAS = 1 + uint64(rapid.Uint32().Draw(t, "cas"))
	}
	if rapid.Bool().Draw(t, "flagged") {
		r.Item.Flags = rapid.Uint32().Draw(t, "flags")
	}
	if rapid.Bool().Draw(t, "expires") {
		r.Item.Expiry = rapid.Int64().Draw(t, "expiry")
	}
	// Stale and Won are flags of memcached's meta protocol, which the engine only stores.
	r.Item.Stale = rapid.Bool().Draw(t, "stale")
	r.Item.Won = rapid.Bool().Draw(t, "won")
	n := rapid.OneOf(rapid.IntRange(0, 300), rapid.IntRange(0, 300), rapid.IntRange(0, 200_000)).Draw(t, "length")
	r.Item.Value = m.makeBytes(n)
	return r
}

// makeBytes returns n bytes that depend on the clock.
func (m *model) makeBytes(n int) []byte {
	period := make([]byte, 256) // Filling a long slice bytewise is slow under the race detector
	for i := range period {
		period[i] = byte(m.clock) + byte(i*7)
	}
	return bytes.Repeat(period, n/len(period)+1)[:n:n]
}

// purgeRecord removes an existing record with Purge or PurgeEventual, according to its kind. The
// other method must fail.
//
// Purge raises the bucket's minimum ballot, so that the promise outlives the record. PurgeEventual does
// not, because a record with causal metadata holds no real promise.
func (m *model) purgeRecord(t tester, e store.Engine, b int, k []byte) {
	t.Helper()
	r, bucket, hash := m.buckets[b][string(k)], kv.Bucket(b), hashOf(k)
	purge := func() error { return Purge(e, bucket, hash, k, r.Ballot) }
	wrongPurge := func() error { return PurgeEventual(e, bucket, hash, k, r.Ballot, max(r.Promise, 1)) }
	if len(r.CausalMeta) > 0 {
		purge, wrongPurge = wrongPurge, purge
	} else {
		m.minBallots[b] = max(m.minBallots[b], r.Promise)
	}
	if err := wrongPurge(); !errors.Is(err, store.ErrConflict) {
		t.Fatalf("purge as if %s were of the other kind: %v", quoteBytes(k), err)
	}
	if err := purge(); err != nil {
		t.Fatalf("purge of %s: %v", quoteBytes(k), err)
	}
	delete(m.buckets[b], string(k))
}

func (m *model) setWatermark(t tester, e store.Engine, b int, w kv.Watermark) {
	t.Helper()
	if err := e.SetWatermark(kv.Bucket(b), w); err != nil {
		t.Fatalf("setting a watermark: %v", err)
	}
	m.watermarks[b] = w
}

// The engine matches the model after any sequence of operations.
func testModel(t *testing.T, open OpenFunc) {
	checkProperty(t, func(rt *rapid.T) {
		e := open(t, Options{})
		defer closeEngine(t, e)
		m := newModel()
		rt.Repeat(m.actions(e))
		m.checkEngine(rt, e)
	})
}

// actions returns the steps of the rapid state machine.
func (m *model) actions(e store.Engine) map[string]func(*rapid.T) {
	bucket := rapid.IntRange(0, len(m.buckets)-1)
	key := rapid.Custom(func(t *rapid.T) []byte { return keyN(rapid.IntRange(0, 25).Draw(t, "n")) })
	return map[string]func(*rapid.T){
		"write": func(t *rapid.T) {
			b, k := bucket.Draw(t, "bucket"), key.Draw(t, "key")
			old := m.buckets[b][string(k)]
			wrong := rapid.IntRange(0, 11).Draw(t, "wrong")
			switch wrong {
			case 0:
				old.Ballot += 1 << 16 // The next counter
			case 1:
				old.Promise += 1 << 16
			}
			r := m.drawRecord(t)
			err := tryWrite(e, newOverwrite(kv.Bucket(b), k, old, r))
			switch {
			case wrong < 2 && !errors.Is(err, store.ErrConflict):
				t.Fatalf("a write on a wrong ballot or promise: %v", err)
			case wrong >= 2 && err != nil:
				t.Fatalf("write: %v", err)
			case wrong >= 2:
				m.buckets[b][string(k)] = r
			}
			checkRecord(t, e, kv.Bucket(b), k, m.buckets[b][string(k)])
		},
		"get": func(t *rapid.T) {
			b, k := bucket.Draw(t, "bucket"), key.Draw(t, "key")
			checkRecord(t, e, kv.Bucket(b), k, m.buckets[b][string(k)])
		},
		"purge": func(t *rapid.T) {
			b, k := bucket.Draw(t, "bucket"), key.Draw(t, "key")
			if _, ok := m.buckets[b][string(k)]; ok {
				m.purgeRecord(t, e, b, k)
			} else if err := Purge(e, kv.Bucket(b), hashOf(k), k, 1<<16); !errors.Is(err, store.ErrConflict) {
				t.Fatalf("purge of an absent key: %v", err)
			}
		},
		"watermark": func(t *rapid.T) {
			m.clock++
			m.setWatermark(t, e, bucket.Draw(t, "bucket"), kv.Watermark{
				Counter: m.clock, Seat: kv.Seat(rapid.Uint16().Draw(t, "seat")),
			})
		},
		"drop": func(t *rapid.T) {
			b := bucket.Draw(t, "bucket")
			if err := e.DropBucket(kv.Bucket(b)); err != nil {
				t.Fatalf("drop: %v", err)
			}
			m.buckets[b], m.minBallots[b], m.watermarks[b] = contents{}, 0, kv.Watermark{}
		},
		"bulk copy": func(t *rapid.T) {
			from, to := bucket.Draw(t, "from"), bucket.Draw(t, "to")
			all := sortedEntries(m.buckets[from])
			skipped := writeNew(t, e, kv.Bucket(to), all)
			for i, x := range all {
				key := string(x.Key)
				if _, old := m.buckets[to][key]; old != slices.Contains(skipped, i) {
					t.Fatalf("%s: skipped = %v, but existed = %v", quoteBytes(x.Key), !old, old)
				} else if !old {
					m.buckets[to][key] = x.Record
				}
			}
		},
		"snapshot": func(t *rapid.T) {
			b := bucket.Draw(t, "bucket")
			s, err := e.Snapshot(kv.Bucket(b))
			if err != nil {
				t.Fatalf("snapshot: %v", err)
			}
			atSnapshot := maps.Clone(m.buckets[b])
			for range 5 {
				k := key.Draw(t, "key")
				r := m.drawRecord(t)
				if err := tryWrite(e, newOverwrite(kv.Bucket(b), k, m.buckets[b][string(k)], r)); err != nil {
					t.Fatalf("write during a snapshot: %v", err)
				}
				m.buckets[b][string(k)] = r
			}
			checkContents(t, "snapshot", collectScan(t, s.All()), atSnapshot)
			if err := s.Close(); err != nil {
				t.Fatalf("close of a snapshot: %v", err)
			}
		},
		"": func(t *rapid.T) { checkCounts(t, e, m.buckets[:]...) },
	}
}

// checkEngine compares the engine's whole state with the model.
func (m *model) checkEngine(t tester, e store.Engine) {
	t.Helper()
	for b := range m.buckets {
		checkContents(t, fmt.Sprint("bucket ", b), collectScan(t, e.Scan(kv.Bucket(b))), m.buckets[b])
		for _, k := range slices.Sorted(maps.Keys(m.buckets[b])) {
			checkRecord(t, e, kv.Bucket(b), []byte(k), m.buckets[b][k])
		}
		if f := e.MinBallot(kv.Bucket(b)); f != m.minBallots[b] {
			t.Fatalf("the minimum ballot of bucket %d is %v, want %v", b, f, m.minBallots[b])
		}
		if w := e.Watermark(kv.Bucket(b)); w != m.watermarks[b] {
			t.Fatalf("the watermark of bucket %d is %v, want %v", b, w, m.watermarks[b])
		}
	}
	checkCounts(t, e, m.buckets[:]...)
}
