package storetest

import (
	"fmt"
	"maps"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests for persistent engines. The model (model.go) holds the expected state of
// each bucket: its records, its minimum ballot and its watermark.

// RunDurable tests that data survives closing and reopening an engine. newLocation creates an empty
// location and returns a function that opens the engine there, any number of times.
func RunDurable(t *testing.T, newLocation func(t *testing.T) (open func(t *testing.T) store.Engine)) {
	t.Run("Reopen", func(t *testing.T) { testReopen(t, newLocation(t)) })
	t.Run("CloseMakesDurable", func(t *testing.T) { testCloseMakesDurable(t, newLocation(t)) })
	t.Run("ReopenTerms", func(t *testing.T) { testReopenTerms(t, newLocation(t)) })
}

// testReopen compares the engine with the model across several reopens.
func testReopen(t *testing.T, open func(t *testing.T) store.Engine) {
	m := newModel()
	for round := range 4 {
		e := open(t)
		m.checkEngine(t, e)
		m.runWorkload(t, e, round)
		m.checkEngine(t, e)
		closeEngine(t, e)
	}
	e := open(t)
	m.checkEngine(t, e)
	closeEngine(t, e)
}

// runWorkload applies writes, deletes, purges, drops and bulk writes to the engine and the model.
func (m *model) runWorkload(t tester, e store.Engine, round int) {
	t.Helper()
	for i := range 300 {
		b, key := i%2, keyN(i*7%120)
		old := m.buckets[b][string(key)]
		m.clock++
		r := newItem(ballotN(m.clock), fmt.Sprint("life ", round, " value ", i))
		switch i % 11 {
		case 3:
			r = newTombstone(r.Ballot)
		case 4:
			if old.Ballot != 0 {
				break // An accepted record never reverts to a bare promise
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
				m.purgeRecord(t, e, b, key)
			}
			continue
		}
		if i%3 == 0 && r.Ballot != 0 {
			r.Promise = kv.Ballot(uint64(i) << (i % 60)) // Arbitrary
			r.CausalMeta = m.makeBytes(1 + i*i%20_000)
		}
		putOver(t, e, kv.Bucket(b), key, old, r)
		m.buckets[b][string(key)] = r
	}
	m.setWatermark(t, e, round%2, kv.Watermark{Counter: m.clock, Seat: kv.Seat(round)})
	if round%2 == 1 {
		if err := e.DropBucket(2); err != nil {
			t.Fatalf("drop: %v", err)
		}
		if skipped := writeNew(t, e, 2, sortedEntries(m.buckets[0])); len(skipped) > 0 {
			t.Fatalf("WriteNew skipped %v", skipped)
		}
		m.minBallots[2], m.watermarks[2], m.buckets[2] = 0, kv.Watermark{}, contents{}
		maps.Copy(m.buckets[2], m.buckets[0])
	} else {
		m.setWatermark(t, e, 2, kv.Watermark{Counter: 1, Seat: 1})
	}
}

// Close makes pending writes durable, even if the caller has not waited for their callbacks.
func testCloseMakesDurable(t *testing.T, open func(t *testing.T) store.Engine) {
	e := open(t)
	const writes = 200
	d := make(completions, 2*writes)
	for i := range writes {
		e.Write(newWrite(1, keyN(i), 0, newItem(ballotN(uint64(i+1)), fmt.Sprint(i)), d))
	}
	closeEngine(t, e)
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
		t.Errorf("WriteDone was called %d extra times", len(d))
	}
	checkContents(t, "the bucket", collectScan(t, e.Scan(1)), m)
	checkCounts(t, e, m)
	closeEngine(t, e)
}
