package storetest

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests of the due index and of PurgeAll. A causalEngine wraps an engine, so that
// the tests also cover records with causal metadata.

func newExpiring(b kv.Ballot, expiry int64) store.Record {
	r := newItem(b, "value")
	r.Item.Expiry = expiry
	return r
}

// moveEarlyEntries moves the entries up to a time that were left in place when a TTL was extended. It
// checks that no other entry differs from its record, and that no key has two.
func moveEarlyEntries(t tester, e store.Engine, b kv.Bucket, to int64, records map[string]store.Record) {
	t.Helper()
	if wrapper, ok := e.(causalEngine); ok {
		e = wrapper.Engine
	}
	index, ok := e.(store.PersistentDueIndex)
	if !ok {
		return
	}
	var early []store.DueEntry
	seen := map[string]bool{}
	for entry, err := range e.ScanDue(b, store.MinExpiry, to) {
		due := store.DueTime(new(records[string(entry.Key)]))
		if err != nil || entry.Due > due || seen[string(entry.Key)] {
			t.Fatalf("key %q is due at %d and has a surplus entry at %d: %v", entry.Key, due, entry.Due, err)
		}
		if seen[string(entry.Key)] = true; entry.Due < due {
			entry.Key = slices.Clone(entry.Key)
			early = append(early, entry)
		}
	}
	if err := index.RemoveStaleDue(b, early); err != nil {
		t.Fatalf("moving entries: %v", err)
	}
}

// checkDue checks that ScanDue yields, in order and once each, the keys of records that are due
// from from to to.
func checkDue(t tester, e store.Engine, b kv.Bucket, from, to int64, records map[string]store.Record) {
	t.Helper()
	moveEarlyEntries(t, e, b, to, records)
	want, got := map[string]int64{}, map[string]int64{}
	for key, r := range records {
		if due := store.DueTime(&r); due != store.NeverDue && due >= from && due <= to {
			want[key] = due
		}
	}
	last := int64(0)
	for entry, err := range e.ScanDue(b, from, to) {
		if _, seen := got[string(entry.Key)]; err != nil || seen ||
			entry.Due < last || entry.Hash != hashOf(entry.Key) {
			t.Fatalf("got key %q due at %d after %d (repeated: %v): %v", entry.Key, entry.Due, last, seen, err)
		}
		got[string(entry.Key)], last = entry.Due, entry.Due
	}
	if !maps.Equal(got, want) {
		t.Fatalf("due from %d to %d: got %v, want %v", from, to, got, want)
	}
}

// testDue checks the due index after random writes through every write path.
func testDue(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	rng := rand.New(rand.NewPCG(1, 2))
	const bucket = 3
	records, n := map[string]store.Record{}, uint64(0)
	randomRecord := func() store.Record {
		n++
		switch rng.IntN(8) {
		case 0:
			return newTombstone(ballotN(n))
		case 1:
			return store.Record{Promise: ballotN(n)}
		case 2:
			return newItem(ballotN(n), "value")
		case 3:
			return newExpiring(ballotN(n), []int64{-5, 1, 1 << 62}[rng.IntN(3)])
		}
		return newExpiring(ballotN(n), 1000+rng.Int64N(50))
	}
	mustPut(t, e, bucket+1, keyN(0), 0, newExpiring(ballotN(1), 1010))
	for round := range 40 {
		done := make(completions, 100)
		for range cap(done) { // Without waiting, so that one commit group has several writes of a key
			key, r := keyN(rng.IntN(10+round*20)), randomRecord()
			if old, ok := records[string(key)]; ok || rng.IntN(2) == 0 {
				w := newOverwrite(bucket, key, old, r)
				w.Callback = done
				e.Write(w)
			} else if skipped := e.WriteNew(bucket, []store.Entry{{Hash: hashOf(key), Key: key, Record: r}}, nil, &store.Write{Callback: done}); len(skipped) > 0 {
				continue
			}
			records[string(key)] = r
		}
		for range cap(done) {
			if w := <-done; w.Err != nil {
				t.Fatal(w.Err)
			}
		}
		var purges []store.PurgeRequest
		for _, key := range slices.Sorted(maps.Keys(records)) {
			if r := records[key]; round == 30 && rng.IntN(20) > 0 ||
				store.DueTime(&r) <= 1000+int64(round) && rng.IntN(10) == 0 {
				purges = append(purges, store.PurgeRequest{
					Hash: hashOf([]byte(key)), Key: []byte(key), Ballot: r.Ballot,
				})
				delete(records, key)
			}
		}
		e.PurgeAll(bucket, purges)
		if round == 35 {
			if err := e.DropBucket(bucket); err != nil {
				t.Fatal(err)
			}
			clear(records)
		}
		checkDue(t, e, bucket, 1000+rng.Int64N(20), 1000+rng.Int64N(50), records)
		checkDue(t, e, bucket, store.DueNow, store.DueNow, records)
		checkDue(t, e, bucket, store.MinExpiry, 1000+rng.Int64N(50), records)
		checkDue(t, e, bucket, 0, 1<<62, records)
	}
	checkDue(t, e, bucket+1, 0, store.MaxDue, map[string]store.Record{"key:0": newExpiring(ballotN(1), 1010)})
}

// testDueSiblings checks that an always-writable record is due when its first sibling expires.
func testDueSiblings(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	if _, wrapped := e.(causalEngine); wrapped {
		t.Skip("the wrapper makes causal metadata undecodable")
	}
	version := func(seat kv.Seat, expiry int64, valueLen int) causal.Version {
		dot := kv.MakeBallot(10, seat)
		item := kv.Item{Value: []byte(strings.Repeat("v", valueLen)), CAS: uint64(dot), Expiry: expiry}
		return causal.Version{Dot: dot, ValueDot: dot, Epoch: 1, Item: item}
	}
	deleted := causal.Version{
		Dot: kv.MakeBallot(10, 1), ValueDot: kv.MakeBallot(10, 1), Epoch: 1, Tombstone: true,
	}
	var old store.Record
	for i, c := range []struct {
		versions []causal.Version
		due      int64
	}{
		{[]causal.Version{version(1, 500, 1), version(2, 900, 2)}, 500},
		{[]causal.Version{version(1, 900, 1), version(2, 400, 2)}, 400},
		{[]causal.Version{version(1, 300, 1), version(2, 0, 100_000)}, 300},
		{[]causal.Version{version(1, 0, 1), version(2, 0, 2)}, store.NeverDue},
		{[]causal.Version{deleted, version(2, 900, 2)}, store.DueNow},
	} {
		var r causal.Record
		for _, v := range c.versions {
			r.Versions = append(r.Versions, v)
			r.Seen.Intervals = append(r.Seen.Intervals, causal.Interval{Seat: v.Dot.Seat(), First: 10, Last: 10})
		}
		h := r.Head()
		next := store.Record{
			Ballot:     h.Ballot,
			Promise:    kv.Ballot(h.Digest),
			Epoch:      h.Epoch,
			Item:       h.Item,
			CausalMeta: r.AppendCausalMeta(nil, &h),
		}
		if due := store.DueTime(&next); due != c.due {
			t.Errorf("case %d: due at %d, want %d", i, due, c.due)
		}
		putOver(t, e, 3, keyN(0), old, next)
		checkDue(t, e, 3, 0, store.MaxDue, map[string]store.Record{"key:0": next})
		old = next
	}
}

// testDueRaces checks that a concurrent scan never hides a completed write from later scans.
func testDueRaces(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	firstDue := func() int64 {
		for entry, err := range e.ScanDue(3, store.MinExpiry, store.MaxDue) {
			if err != nil {
				t.Errorf("ScanDue: %v", err)
			}
			return entry.Due
		}
		return 0
	}
	var scanner sync.WaitGroup
	defer scanner.Wait()
	step := make(chan struct{})
	defer close(step)
	scanner.Go(func() {
		for range step {
			for range 10 {
				firstDue()
			}
		}
	})
	for i := range 300 {
		step <- struct{}{}
		expiry := int64(10_000 - i)
		mustPut(t, e, 3, keyN(i), 0, newExpiring(ballotN(1), expiry))
		if first := firstDue(); first != expiry {
			t.Fatalf("the first entry is due at %d, want %d", first, expiry)
		}
	}
}

func testPurgeAll(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	var requests []store.PurgeRequest
	for i := range 10 {
		mustPut(t, e, 3, keyN(i), 0, newTombstone(ballotN(uint64(i+1))))
		requests = append(requests, store.PurgeRequest{
			Hash: hashOf(keyN(i)), Key: keyN(i), Ballot: ballotN(uint64(i + 1)),
		})
	}
	requests[9].Ballot = ballotN(1)
	e.PurgeAll(3, requests)
	for i, r := range requests[:9] {
		if got := mustHead(t, e, 3, r.Key); r.Err != nil || got.Unsynced || got.Record.Kind() != store.KindNone {
			t.Errorf("purge %d: got %+v, %v", i, got, r.Err)
		}
	}
	if err := requests[9].Err; !errors.Is(err, store.ErrConflict) ||
		e.MinBallot(3) != ballotN(9) || e.Stats().Tombstones != 1 {
		t.Errorf("got %v, minimum ballot %v and %d tombstones", err, e.MinBallot(3), e.Stats().Tombstones)
	}
}
