package storetest

import (
	"errors"
	"fmt"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests of Head, of Paxos promises and of rejected writes.

// Head returns what Get returns, without the value, and does not record an access.
func testHead(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	k := []byte("k")
	if f := mustHead(t, e, 0, k); f.Unsynced || f.Fetched || f.ValueLen != 0 {
		t.Errorf("head of an absent key: %+v", f)
	}
	d := make(completions, 1)
	e.Write(newWrite(0, k, 0, newItem(ballotN(1), "value"), d))
	// Get and Head see the write whether or not it is durable.
	checkRecord(t, e, 0, k, newItem(ballotN(1), "value"))
	if w := <-d; w.Err != nil {
		t.Fatal(w.Err)
	}
	awaitBarrier(t, e)
	if f := mustHead(t, e, 0, k); f.Unsynced {
		t.Error("head: unsynced after a barrier")
	}
	mustHead(t, e, 0, k)
	f, _, err := e.Get(0, hashOf(k), k, nil, 1_000_000_007)
	if err != nil || f.Fetched {
		t.Errorf("head left a fetched flag (%v)", err)
	}
	if f := mustHead(t, e, 0, k); !f.Fetched || f.LastAccess != 1_000_000_007 {
		t.Errorf("head after a read: fetched %v, accessed %d", f.Fetched, f.LastAccess)
	}
	for i, n := range []int{0, 1, 100, 9000, 70_000, 3 << 20} {
		r := newItem(ballotN(uint64(i+1)), string(make([]byte, n)))
		mustPut(t, e, 1, keyN(i), 0, r)
		checkRecord(t, e, 1, keyN(i), r)
	}
	mustPut(t, e, 0, k, ballotN(1), newTombstone(ballotN(2)))
	checkRecord(t, e, 0, k, newTombstone(ballotN(2)))
	if err := Purge(e, 0, hashOf(k), k, ballotN(2)); err != nil {
		t.Fatal(err)
	}
	checkRecord(t, e, 0, k, store.Record{})
}

// A promise for a new key is a record of its own kind, neither an item nor a tombstone.
func testPromises(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	m := contents{}
	promise := func(n uint64) store.Record { return store.Record{Promise: ballotN(n), Epoch: 4} }
	for i := range 50 {
		mustPut(t, e, 3, keyN(i), 0, promise(uint64(i+1)))
		m[string(keyN(i))] = promise(uint64(i + 1))
	}
	checkCounts(t, e, m)
	checkContents(t, "the bucket", collectScan(t, e.Scan(3)), m)
	s, err := e.Snapshot(3)
	if err != nil {
		t.Fatal(err)
	}
	if skipped := writeNew(t, e, 4, sortedEntries(collectScan(t, s.All()))); len(skipped) > 0 {
		t.Fatalf("WriteNew skipped %v", skipped)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	checkContents(t, "the copy of the bucket", collectScan(t, e.Scan(4)), m)
	checkCounts(t, e, m, m)
	oneEntry := sortedEntries(contents{string(keyN(0)): newItem(ballotN(1), "v")})
	if skipped := writeNew(t, e, 3, oneEntry); len(skipped) != 1 {
		t.Error("WriteNew overwrote a promise")
	}
	if err := e.DropBucket(4); err != nil {
		t.Fatal(err)
	}
	// Replace promises with a higher promise, an item and a tombstone.
	for i, r := range []store.Record{promise(90), newItem(ballotN(91), "v"), newTombstone(ballotN(92))} {
		putOver(t, e, 3, keyN(i), m[string(keyN(i))], r)
		checkRecord(t, e, 3, keyN(i), r)
		m[string(keyN(i))] = r
		checkCounts(t, e, m)
	}
	// The bucket's minimum ballot preserves a purged promise.
	for _, i := range []int{5, 4, 0} {
		if err := Purge(e, 3, hashOf(keyN(i)), keyN(i), ballotN(1)); !errors.Is(err, store.ErrConflict) {
			t.Errorf("purge at a ballot that was not accepted: %v", err)
		}
		if err := Purge(e, 3, hashOf(keyN(i)), keyN(i), 0); err != nil {
			t.Fatalf("purge of a promise: %v", err)
		}
		checkRecord(t, e, 3, keyN(i), store.Record{})
		delete(m, string(keyN(i)))
		minBallot := ballotN(6)
		if i == 0 {
			minBallot = ballotN(90)
		}
		if got := e.MinBallot(3); got != minBallot {
			t.Errorf("the minimum ballot is %v, want %v", got, minBallot)
		}
	}
	high := newTombstone(ballotN(100))
	high.Promise = ballotN(120)
	putOver(t, e, 3, keyN(2), m[string(keyN(2))], high)
	if err := Purge(e, 3, hashOf(keyN(2)), keyN(2), ballotN(100)); err != nil {
		t.Fatal(err)
	}
	delete(m, string(keyN(2)))
	if got := e.MinBallot(3); got != ballotN(120) {
		t.Errorf("the minimum ballot is %v, and %v was promised", got, ballotN(120))
	}
	checkCounts(t, e, m)
	if err := Purge(e, 3, hashOf([]byte("absent")), []byte("absent"), 0); !errors.Is(err, store.ErrConflict) {
		t.Errorf("purge of an absent key: %v", err)
	}
}

// A write that expects a different promise changes nothing.
func testExpectedPromise(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	for i, stored := range []store.Record{
		{},
		{Promise: ballotN(4)},
		newItem(ballotN(4), "v"),
		{Ballot: ballotN(2), Promise: ballotN(4), Epoch: 1, Item: kv.Item{Value: []byte("v"), CAS: 2}},
		{Ballot: ballotN(2), Promise: ballotN(4), Tombstone: true},
	} {
		k := keyN(i)
		if i > 0 {
			mustPut(t, e, 0, k, 0, stored)
		}
		before := e.Stats()
		for _, promised := range []kv.Ballot{0, ballotN(2), ballotN(3), ballotN(5)} {
			if promised == stored.Promise {
				continue
			}
			expected := stored
			expected.Promise = promised
			conflicting := newOverwrite(0, k, expected, newItem(ballotN(100), "must not be seen"))
			if err := tryWrite(e, conflicting); !errors.Is(err, store.ErrConflict) {
				t.Fatalf("record %d: write expecting the promise %v ended with %v, want ErrConflict", i, promised, err)
			}
			checkRecord(t, e, 0, k, stored)
		}
		if after := e.Stats(); after.Writes != before.Writes || after.Items != before.Items {
			t.Errorf("record %d: a rejected write changed the counts: %+v, then %+v", i, before, after)
		}
		putOver(t, e, 0, k, stored, newItem(ballotN(6), fmt.Sprint(i)))
		checkRecord(t, e, 0, k, newItem(ballotN(6), fmt.Sprint(i)))
	}
}

// An inconsistent record is rejected when written, so it cannot appear as corruption later.
func testInvalid(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	k := []byte("k")
	low := newItem(ballotN(5), "v")
	low.Promise = ballotN(4)
	full := newTombstone(ballotN(5))
	full.Item.Value = []byte("v")
	for i, r := range []store.Record{
		{}, low, full,
		{Promise: ballotN(5), Tombstone: true},
		{Promise: ballotN(5), Item: kv.Item{CAS: 1}},
		{Ballot: ballotN(5), Promise: ballotN(5), Tombstone: true, Item: kv.Item{Won: true}},
	} {
		if err := tryWrite(e, newWrite(0, k, 0, r, nil)); !errors.Is(err, store.ErrInvalidRecord) {
			t.Errorf("write of record %d: %v, want ErrInvalidRecord", i, err)
		}
		if skipped := writeNew(t, e, 1, sortedEntries(contents{"k": r})); len(skipped) != 1 {
			t.Errorf("record %d was written", i)
		}
	}
	checkCounts(t, e)
}

func testReplaceCorruptRejectsIntact(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	oldRecords := []store.Record{
		{}, {Promise: ballotN(3)}, newItem(ballotN(3), "v"), newItem(ballotN(3), string(make([]byte, 100_000))),
		newTombstone(ballotN(3)),
	}
	for i, r := range oldRecords {
		k := keyN(i)
		if r.Promise != 0 {
			mustPut(t, e, 0, k, 0, r)
		}
		w := newOverwrite(0, k, r, newItem(ballotN(9), "must not be seen"))
		w.ReplaceCorrupt = true
		if err := tryWrite(e, w); !errors.Is(err, store.ErrConflict) {
			t.Errorf("record %d: %v, want ErrConflict", i, err)
		}
		checkRecord(t, e, 0, k, r)
	}
}
