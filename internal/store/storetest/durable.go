package storetest

import (
	"fmt"
	"testing"

	"unkai"
	"unkai/internal/store"
)

// RunDurable tests what outlives an engine. place makes an empty place for an
// engine and returns how to open the engine there, again and again.
func RunDurable(t *testing.T, place func(t *testing.T) (open func(t *testing.T) store.Engine)) {
	t.Run("Reopen", func(t *testing.T) { testReopen(t, place(t)) })
	t.Run("CloseMakesDurable", func(t *testing.T) { testCloseMakesDurable(t, place(t)) })
	t.Run("ReopenTerms", func(t *testing.T) { testReopenTerms(t, place(t)) })
}

// testReopen lives through several lives.
func testReopen(t *testing.T, open func(t *testing.T) store.Engine) {
	m := newModel()
	for life := range 4 {
		e := open(t)
		m.compare(t, e)
		m.live(t, e, life)
		m.compare(t, e)
		shut(t, e)
	}
	e := open(t)
	m.compare(t, e)
	shut(t, e)
}

// live writes, overwrites, deletes, purges, drops and fills.
func (m *model) live(t tester, e store.Engine, life int) {
	t.Helper()
	for i := range 300 {
		b, key := i%2, keyN(i*7%120)
		old := m.buckets[b][string(key)]
		m.clock++
		r := item(at(m.clock), fmt.Sprint("life ", life, " value ", i))
		switch i % 11 {
		case 3:
			r = tombstone(r.Ballot)
		case 4:
			if old.Ballot != 0 {
				break // nobody takes back what was accepted
			}
			r = store.Record{Promise: r.Ballot, Epoch: 3}
		case 5:
			r.Promise += 1 << 30
			r.Item.Flags, r.Item.Expiry, r.Item.CAS = 7, 1_800_000_000_000, 12345+m.clock
			r.Item.Stale, r.Item.Won = true, true
		case 7:
			r.Item.Value = make([]byte, i*300)
		case 9:
			if old.Kind() != store.KindNone {
				m.purge(t, e, b, key)
			}
			continue
		}
		if i%3 == 0 && r.Ballot != 0 {
			r.Promise = unkai.Ballot(uint64(i) << (i % 60)) // some number
			r.CausalMeta = m.bytes(1 + i*i%20_000)
		}
		putOver(t, e, unkai.Bucket(b), key, old, r)
		m.buckets[b][string(key)] = r
	}
	m.mark(t, e, life%2, unkai.Watermark{Counter: m.clock, Seat: unkai.Seat(life)})
	if life%2 == 1 {
		if err := e.DropBucket(2); err != nil {
			t.Fatalf("drop: %v", err)
		}
		if left := writeNew(t, e, 2, entries(m.buckets[0])); len(left) > 0 {
			t.Fatalf("left are %v", left)
		}
		m.floors[2], m.marks[2], m.buckets[2] = 0, unkai.Watermark{}, contents{}
		for k, r := range m.buckets[0] {
			m.buckets[2][k] = r
		}
	} else {
		m.mark(t, e, 2, unkai.Watermark{Counter: 1, Seat: 1})
	}
}

// testCloseMakesDurable: Close is enough; nobody has to wait for Done first.
func testCloseMakesDurable(t *testing.T, open func(t *testing.T) store.Engine) {
	e := open(t)
	const writes = 200
	d := make(done, 2*writes)
	for i := range writes {
		e.Write(newWrite(1, keyN(i), 0, item(at(uint64(i+1)), fmt.Sprint(i)), d))
	}
	shut(t, e)
	e = open(t)
	m := contents{}
	for range writes {
		w := <-d
		if w.Err != nil {
			t.Fatalf("write at %v: %v", w.Record.Ballot, w.Err)
		}
		m[string(w.Key)] = w.Record
	}
	if len(d) != 0 {
		t.Errorf("Done was called %d extra times", len(d))
	}
	same(t, "the bucket", collect(t, e.Scan(1)), m)
	counts(t, e, m)
	shut(t, e)
}
