package storetest

import (
	"bytes"
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests of store.Engine.WriteNew, which writes many records at once and skips the
// keys that already have one.

// newEntry returns an entry for keyN(n).
func newEntry(n int, rec store.Record) store.Entry {
	w := newWrite(0, keyN(n), 0, rec, nil)
	return store.Entry{Hash: w.Hash, Key: w.Key, Record: rec}
}

// sortEntries sorts entries by hash and key.
func sortEntries(es []store.Entry) {
	slices.SortFunc(es, func(a, b store.Entry) int {
		return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key))
	})
}

// writeNew calls Engine.WriteNew, waits until it is durable, and returns the indexes of the skipped
// entries. WriteNew appends them to its third argument.
func writeNew(t tester, e store.Engine, b kv.Bucket, es []store.Entry) (skipped []int) {
	t.Helper()
	d := make(completions, 1)
	skipped = e.WriteNew(b, es, nil, &store.Write{Callback: d})
	if w := <-d; w.Err != nil {
		t.Fatalf("WriteNew: %v", w.Err)
	}
	return skipped
}

// WriteNew writes exactly the entries whose keys have no record, even if the entries are unsorted
// or contain duplicates.
func testWriteNew(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	r := rand.New(rand.NewPCG(1, 2))
	stored := [3]map[string]store.Record{{}, {}, {}}
	anySkipped := false
	for round := range 60 {
		b := kv.Bucket(round % len(stored))
		var es []store.Entry
		for range r.IntN(600) {
			n := r.IntN(9000)
			rec := newItem(ballotN(uint64(1+r.IntN(50))), string(keyN(n+round)))
			if r.IntN(9) == 0 {
				rec = newTombstone(rec.Ballot)
			}
			es = append(es, newEntry(n, rec))
		}
		if round%4 != 0 {
			sortEntries(es)
		}
		skipped := writeNew(t, e, b, es)
		for i, x := range es {
			_, existed := stored[b][string(x.Key)]
			if existed != slices.Contains(skipped, i) {
				t.Fatalf("round %d: %s: skipped = %v, but existed = %v", round, quoteBytes(x.Key), !existed, existed)
			}
			if !existed {
				stored[b][string(x.Key)] = x.Record
			}
			anySkipped = anySkipped || existed
		}
		if round == 30 { // Dropped keys must count as new again
			if err := e.DropBucket(1); err != nil {
				t.Fatal(err)
			}
			clear(stored[1])
		}
	}
	if !anySkipped {
		t.Error("no entry was skipped")
	}
	var count store.Stats
	for b := range stored {
		for key, rec := range stored[b] {
			checkRecord(t, e, kv.Bucket(b), []byte(key), rec)
			if rec.Tombstone {
				count.Tombstones++
			} else {
				count.Items++
				count.Bytes += int64(len(key) + rec.Len())
			}
		}
	}
	if st := e.Stats(); st.Items != count.Items || st.Tombstones != count.Tombstones || st.Bytes != count.Bytes {
		t.Errorf("got %d items, %d tombstones, %d bytes, want %d, %d, %d",
			st.Items, st.Tombstones, st.Bytes, count.Items, count.Tombstones, count.Bytes)
	}
	bad := []store.Entry{
		newEntry(1, store.Record{Ballot: ballotN(2), Promise: ballotN(1)}), newEntry(2, newItem(ballotN(1), "x")),
	}
	sortEntries(bad)
	skipped := writeNew(t, e, 4, bad)
	if len(skipped) != 1 || bad[skipped[0]].Record.Promise != ballotN(1) {
		t.Errorf("WriteNew skipped %v, want only the invalid record", skipped)
	}
	if skipped := writeNew(t, e, 4, nil); len(skipped) > 0 {
		t.Error(skipped)
	}
}

// Reads and conditional writes see the records of a WriteNew before they are durable, and the later
// write wins.
func testWriteNewThenWrite(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	const keys, rounds = 300, 20
	for round := range rounds {
		b := kv.Bucket(round % 4)
		var es []store.Entry
		for n := range keys {
			es = append(es, newEntry(round*keys+n, newItem(ballotN(1), "new")))
		}
		sortEntries(es)
		d := make(completions, 1+keys)
		if skipped := e.WriteNew(b, es, nil, &store.Write{Callback: d}); len(skipped) > 0 {
			t.Fatal(skipped)
		}
		var ws []*store.Write
		for i, x := range es {
			switch i % 3 {
			case 0:
				if f, v, err := e.Get(b, x.Hash, x.Key, nil, store.NoAccess); err != nil ||
					string(v) != "new" || f.Record.Ballot != ballotN(1) {
					t.Fatalf("%q, %+v, %v", v, f, err)
				}
			case 1:
				if f, err := e.Head(b, x.Hash, x.Key); err != nil || f.Record.Ballot != ballotN(1) || f.ValueLen != 3 {
					t.Fatalf("%+v, %v", f, err)
				}
			}
			w := &store.Write{
				Bucket:          b,
				Hash:            x.Hash,
				Key:             x.Key,
				ExpectedBallot:  ballotN(1),
				ExpectedPromise: ballotN(1),
				Record:          newItem(ballotN(2), "newer"),
				Callback:        d,
			}
			if i%5 == 0 {
				w.Record = newTombstone(ballotN(2))
			}
			ws = append(ws, w)
			e.Write(w)
		}
		if skipped := e.WriteNew(b, es, nil, &store.Write{Callback: make(completions, 1)}); len(skipped) != keys {
			t.Fatalf("only %d existing keys were skipped", len(skipped))
		}
		for range 1 + keys {
			if w := <-d; w.Err != nil {
				t.Fatal(w.Err)
			}
		}
		for _, w := range ws {
			checkRecord(t, e, b, w.Key, w.Record)
		}
		seen := 0
		for x, err := range e.Scan(b) {
			if err != nil || x.Record.Ballot != ballotN(2) {
				t.Fatalf("%+v, %v", x, err)
			}
			seen++
		}
		if seen != keys*(1+round/4) {
			t.Fatalf("round %d: %d in the bucket", round, seen)
		}
	}
	if st := e.Stats(); st.Items+st.Tombstones != keys*rounds || st.Tombstones != keys*rounds/5 {
		t.Errorf("wrong counts: %+v", st)
	}
}

// When Write and WriteNew race to create a key, at most one succeeds.
func testWriteNewRaces(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	const keys, writers = 600, 4
	var won [writers][keys]bool
	all := make([][]store.Entry, writers)
	for i := range all {
		for n := range keys {
			all[i] = append(all[i], newEntry(n, newItem(ballotN(uint64(1+i)), "x")))
		}
		sortEntries(all[i])
	}
	var wg sync.WaitGroup
	for i, es := range all {
		wg.Go(func() {
			if i%2 == 0 {
				for at := 0; at < keys; at += 50 {
					d := make(completions, 1)
					skipped := e.WriteNew(3, es[at:at+50], nil, &store.Write{Callback: d})
					if w := <-d; w.Err != nil {
						t.Error(w.Err)
					}
					for n := range 50 {
						won[i][at+n] = !slices.Contains(skipped, n)
					}
				}
				return
			}
			d := make(completions, keys)
			ws := make([]*store.Write, keys)
			for n := range es {
				x := &es[(n*7)%keys]
				ws[(n*7)%keys] = &store.Write{Bucket: 3, Hash: x.Hash, Key: x.Key, Record: x.Record, Callback: d}
				e.Write(ws[(n*7)%keys])
			}
			for range keys {
				<-d
			}
			for n, w := range ws {
				won[i][n] = w.Err == nil
				if w.Err != nil && !errors.Is(w.Err, store.ErrConflict) {
					t.Error(w.Err)
				}
			}
		})
	}
	wg.Wait()
	for n := range keys {
		winners := 0
		for i := range all {
			if won[i][n] {
				winners++
				checkRecord(t, e, 3, all[i][n].Key, all[i][n].Record)
			}
		}
		// WriteNew may skip an absent key under repeated contention, but a Write should then create it.
		if winners != 1 {
			t.Fatalf("%d writers created %s", winners, quoteBytes(all[0][n].Key))
		}
	}
}
