package storetest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai"
	"unkai/internal/store"
)

// model does what an engine does, in the plainest way.
type model struct {
	buckets [3]contents
	floors  [3]unkai.Ballot
	marks   [3]unkai.Watermark
	clock   uint64 // of ballots
}

func newModel() *model {
	m := &model{}
	for b := range m.buckets {
		m.buckets[b] = contents{}
	}
	return m
}

// drawRecord makes up a record above every earlier one.
func (m *model) drawRecord(t *rapid.T) store.Record {
	m.clock++
	b := unkai.MakeBallot(m.clock, unkai.Seat(rapid.IntRange(1, 5).Draw(t, "seat")))
	r := store.Record{Ballot: b, Promise: b, Epoch: unkai.Epoch(rapid.Uint32().Draw(t, "epoch"))}
	if rapid.IntRange(0, 3).Draw(t, "promised") == 0 {
		r.Promise = b + 1<<20
	}
	kind := rapid.IntRange(0, 6).Draw(t, "kind")
	if kind == 1 {
		return store.Record{Promise: b, Epoch: r.Epoch}
	}
	if rapid.IntRange(0, 2).Draw(t, "always writable") == 0 {
		r.Promise = unkai.Ballot(rapid.Uint64().Draw(t, "sum"))
		r.CausalMeta = m.bytes(rapid.OneOf(rapid.IntRange(1, 100), rapid.IntRange(1, 100_000)).Draw(t, "tail"))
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
	r.Item.Stale = rapid.Bool().Draw(t, "stale")
	r.Item.Won = rapid.Bool().Draw(t, "won")
	n := rapid.OneOf(rapid.IntRange(0, 300), rapid.IntRange(0, 300), rapid.IntRange(0, 200_000)).Draw(t, "length")
	r.Item.Value = m.bytes(n)
	return r
}

// bytes are n, others at each time.
func (m *model) bytes(n int) []byte {
	b := make([]byte, n)
	seed := byte(m.clock)
	for i := range b {
		b[i] = seed + byte(i*7)
	}
	return b
}

// purge removes a record that is there, as its kind has it. The other way must fail.
func (m *model) purge(t tester, e store.Engine, b int, k []byte) {
	t.Helper()
	r, bucket, hash := m.buckets[b][string(k)], unkai.Bucket(b), hashOf(k)
	purge := func() error { return e.Purge(bucket, hash, k, r.Ballot) }
	forget := func() error { return e.PurgeEventual(bucket, hash, k, r.Ballot, r.Promise) }
	if len(r.CausalMeta) > 0 {
		purge, forget = forget, purge
	} else {
		m.floors[b] = max(m.floors[b], r.Promise)
	}
	if err := forget(); !errors.Is(err, store.ErrConflict) {
		t.Fatalf("purge as if %s were of the other kind: %v", show(k), err)
	}
	if err := purge(); err != nil {
		t.Fatalf("purge of %s: %v", show(k), err)
	}
	delete(m.buckets[b], string(k))
}

// mark sets the watermark of a bucket.
func (m *model) mark(t tester, e store.Engine, b int, w unkai.Watermark) {
	t.Helper()
	if err := e.SetWatermark(unkai.Bucket(b), w); err != nil {
		t.Fatalf("setting a watermark: %v", err)
	}
	m.marks[b] = w
}

// testModel: whatever is done in whatever order, the engine has what the model has.
func testModel(t *testing.T, open OpenFunc) {
	checkProperty(t, func(rt *rapid.T) {
		e := open(t, Options{})
		defer shut(t, e)
		m := newModel()
		rt.Repeat(m.actions(e))
		m.compare(rt, e)
	})
}

// actions of the state machine.
func (m *model) actions(e store.Engine) map[string]func(*rapid.T) {
	bucket := rapid.IntRange(0, len(m.buckets)-1)
	key := rapid.Custom(func(t *rapid.T) []byte { return keyN(rapid.IntRange(0, 25).Draw(t, "n")) })
	return map[string]func(*rapid.T){
		"write": func(t *rapid.T) {
			b, k := bucket.Draw(t, "bucket"), key.Draw(t, "key")
			was := m.buckets[b][string(k)]
			wrong := rapid.IntRange(0, 11).Draw(t, "wrong")
			switch wrong {
			case 0:
				was.Ballot += 1 << 16
			case 1:
				was.Promise += 1 << 16
			}
			r := m.drawRecord(t)
			err := try(e, over(unkai.Bucket(b), k, was, r))
			switch {
			case wrong < 2 && !errors.Is(err, store.ErrConflict):
				t.Fatalf("a write on a wrong ballot or promise: %v", err)
			case wrong >= 2 && err != nil:
				t.Fatalf("write: %v", err)
			case wrong >= 2:
				m.buckets[b][string(k)] = r
			}
			want(t, e, unkai.Bucket(b), k, m.buckets[b][string(k)])
		},
		"get": func(t *rapid.T) {
			b, k := bucket.Draw(t, "bucket"), key.Draw(t, "key")
			want(t, e, unkai.Bucket(b), k, m.buckets[b][string(k)])
		},
		"purge": func(t *rapid.T) {
			b, k := bucket.Draw(t, "bucket"), key.Draw(t, "key")
			if _, ok := m.buckets[b][string(k)]; ok {
				m.purge(t, e, b, k)
			} else if err := e.Purge(unkai.Bucket(b), hashOf(k), k, 1<<16); !errors.Is(err, store.ErrConflict) {
				t.Fatalf("purge of an absent key: %v", err)
			}
		},
		"watermark": func(t *rapid.T) {
			m.clock++
			m.mark(t, e, bucket.Draw(t, "bucket"), unkai.Watermark{Counter: m.clock, Seat: unkai.Seat(rapid.Uint16().Draw(t, "seat"))})
		},
		"drop": func(t *rapid.T) {
			b := bucket.Draw(t, "bucket")
			if err := e.DropBucket(unkai.Bucket(b)); err != nil {
				t.Fatalf("drop: %v", err)
			}
			m.buckets[b], m.floors[b], m.marks[b] = contents{}, 0, unkai.Watermark{}
		},
		"bring": func(t *rapid.T) {
			from, to := bucket.Draw(t, "from"), bucket.Draw(t, "to")
			all := entries(m.buckets[from])
			left := writeNew(t, e, unkai.Bucket(to), all)
			for i, x := range all {
				key := string(x.Key)
				if _, was := m.buckets[to][key]; was != slices.Contains(left, i) {
					t.Fatalf("%s is left: %v, there was one: %v", show(x.Key), !was, was)
				} else if !was {
					m.buckets[to][key] = x.Record
				}
			}
		},
		"snapshot": func(t *rapid.T) {
			b := bucket.Draw(t, "bucket")
			s, err := e.Snapshot(unkai.Bucket(b))
			if err != nil {
				t.Fatalf("snapshot: %v", err)
			}
			then := maps.Clone(m.buckets[b])
			for range 5 {
				k := key.Draw(t, "key")
				r := m.drawRecord(t)
				if err := try(e, over(unkai.Bucket(b), k, m.buckets[b][string(k)], r)); err != nil {
					t.Fatalf("write during a snapshot: %v", err)
				}
				m.buckets[b][string(k)] = r
			}
			same(t, "snapshot", collect(t, s.All()), then)
			if err := s.Close(); err != nil {
				t.Fatalf("close of a snapshot: %v", err)
			}
		},
		"": func(t *rapid.T) { counts(t, e, m.buckets[:]...) },
	}
}

// compare looks at everything.
func (m *model) compare(t tester, e store.Engine) {
	t.Helper()
	for b := range m.buckets {
		same(t, fmt.Sprint("bucket ", b), collect(t, e.Scan(unkai.Bucket(b))), m.buckets[b])
		for _, k := range sortedKeys(m.buckets[b]) {
			want(t, e, unkai.Bucket(b), []byte(k), m.buckets[b][k])
		}
		if f := e.MinBallot(unkai.Bucket(b)); f != m.floors[b] {
			t.Fatalf("the floor of bucket %d is %v, want %v", b, f, m.floors[b])
		}
		if w := e.Watermark(unkai.Bucket(b)); w != m.marks[b] {
			t.Fatalf("the watermark of bucket %d is %v, want %v", b, w, m.marks[b])
		}
	}
	counts(t, e, m.buckets[:]...)
}
