package storetest

import (
	"bytes"
	"errors"
	"math"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests for the records of always-writable keys. Such a record has causal metadata,
// which an engine stores unchanged, and its Promise is not a Paxos promise.

// causalRecord returns a record with causal metadata, whose promise may be any number.
func causalRecord(b, promise kv.Ballot, value, meta string) store.Record {
	r := newItem(b, value)
	r.Promise, r.CausalMeta = promise, []byte(meta)
	return r
}

// A record stores causal metadata and a value of any lengths, with any promise.
func testCausalMeta(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	noise := func(n int, seed byte) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = seed + byte(i*7+i>>8)
		}
		return b
	}
	lens := []int{0, 1, 50, 16_000, 70_000, 200_000}
	value, meta := noise(lens[len(lens)-1], 1), noise(lens[len(lens)-1], 2)
	promises := []kv.Ballot{0, 1, ballotN(1), ballotN(500), math.MaxUint64}
	one, old := []byte("one"), store.Record{}
	m := contents{}
	for n := range 2 * len(lens) * len(lens) {
		r := newItem(ballotN(uint64(n+1)), "")
		r.Item.Value = bytes.Clone(value[:lens[n%len(lens)]])
		r.CausalMeta = bytes.Clone(meta[:lens[n/len(lens)%len(lens)]])
		if r.Promise = promises[n%len(promises)]; n%7 == 0 {
			r.Promise = r.Ballot.Heir()
		}
		if n%5 == 0 {
			r.Item.Flags, r.Item.Expiry, r.Item.CAS = 3, -4, 5
		}
		if n%11 == 0 {
			r.Tombstone, r.Item = true, kv.Item{}
		}
		if len(r.CausalMeta) == 0 {
			r.Promise = r.Ballot
		}
		putOver(t, e, 1, one, old, r)
		checkRecord(t, e, 1, one, r)
		old = r
		mustPut(t, e, 1, keyN(n), 0, r)
		m[string(keyN(n))] = r
		f, out, err := e.Get(1, hashOf(one), one, []byte("before"), store.NoAccess)
		if err != nil || string(out) != "before"+string(r.Item.Value)+string(r.CausalMeta) {
			t.Fatalf("get appended %d bytes to dst, want %d (%v)", len(out)-len("before"), r.Len(), err)
		}
		_ = append(f.Record.Item.Value, "more"...)
		if !bytes.Equal(f.Record.CausalMeta, r.CausalMeta) {
			t.Fatal("appending to the value overwrote the causal metadata")
		}
	}
	m["one"] = old
	checkContents(t, "the bucket", collectScan(t, e.Scan(1)), m)
	checkCounts(t, e, m)
	if skipped := writeNew(t, e, 2, sortedEntries(m)); len(skipped) > 0 {
		t.Fatalf("WriteNew skipped %v", skipped)
	}
	checkContents(t, "its copy", collectScan(t, e.Scan(2)), m)
	for k, r := range m {
		checkRecord(t, e, 2, []byte(k), r)
	}
	checkCounts(t, e, m, m)
	for i, r := range []store.Record{
		{Promise: ballotN(5), CausalMeta: []byte("t")},
		{Ballot: ballotN(5), Tombstone: true, Item: kv.Item{CAS: 1}, CausalMeta: []byte("t")},
		{
			Ballot:     ballotN(5),
			Promise:    ballotN(5),
			Item:       kv.Item{CAS: 1},
			CausalMeta: make([]byte, store.MaxCausalMetaLen+1),
		},
	} {
		if err := tryWrite(e, newWrite(0, one, 0, r, nil)); !errors.Is(err, store.ErrInvalidRecord) {
			t.Errorf("write of record %d: %v, want ErrInvalidRecord", i, err)
		}
	}
}

// PurgeEventual requires both the ballot and the promise to match, and leaves the minimum ballot
// unchanged. Purge and PurgeEventual reject each other's records.
func testPurgeEventual(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	k, high := []byte("k"), kv.Ballot(math.MaxUint64-1)
	purgeEventual := func(at, promised kv.Ballot) error { return PurgeEventual(e, 3, hashOf(k), k, at, promised) }
	checkConflict := func(what string, err error, stored store.Record) {
		t.Helper()
		if !errors.Is(err, store.ErrConflict) {
			t.Errorf("%s: %v, want ErrConflict", what, err)
		}
		checkRecord(t, e, 3, k, stored)
	}
	checkConflict("PurgeEventual of an absent key", purgeEventual(ballotN(1), ballotN(1)), store.Record{})
	checkConflict("PurgeEventual of an absent key at 0", purgeEventual(0, 1), store.Record{})
	strong := newItem(ballotN(1), "v")
	mustPut(t, e, 3, k, 0, strong)
	checkConflict("PurgeEventual of a strong key", purgeEventual(ballotN(1), ballotN(1)), strong)
	for _, r := range []store.Record{
		causalRecord(ballotN(5), high, "v", "tail"),
		causalRecord(ballotN(6), 1, "", "tail"),
		causalRecord(ballotN(7), ballotN(7), string(make([]byte, 90_000)), "t"),
		{Ballot: ballotN(9), Promise: 7, Tombstone: true, CausalMeta: []byte("tail")},
	} {
		for _, synced := range []bool{false, true} {
			putOver(t, e, 3, k, mustGet(t, e, 3, k), r)
			if synced {
				awaitBarrier(t, e)
			}
			checkConflict("Purge of an always-writable key", Purge(e, 3, hashOf(k), k, r.Ballot), r)
			checkConflict("Purge of an always-writable key at 0", Purge(e, 3, hashOf(k), k, 0), r)
			checkConflict("PurgeEventual at another ballot", purgeEventual(r.Ballot+1, r.Promise), r)
			checkConflict("PurgeEventual at another promise", purgeEventual(r.Ballot, r.Promise+1), r)
			if err := purgeEventual(r.Ballot, r.Promise); err != nil {
				t.Fatalf("PurgeEventual: %v", err)
			}
			checkRecord(t, e, 3, k, store.Record{})
			if f := e.MinBallot(3); f != 0 {
				t.Fatalf("PurgeEventual raised the minimum ballot to %v", f)
			}
			checkCounts(t, e)
		}
	}
}

// A bucket keeps the last watermark set, until it is dropped.
func testWatermark(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	checkWatermark := func(b kv.Bucket, w kv.Watermark) {
		t.Helper()
		if got := e.Watermark(b); got != w {
			t.Errorf("the watermark of bucket %d is %+v, want %+v", b, got, w)
		}
	}
	set := func(b kv.Bucket, w kv.Watermark) {
		t.Helper()
		if err := e.SetWatermark(b, w); err != nil {
			t.Fatal(err)
		}
		checkWatermark(b, w)
	}
	checkWatermark(3, kv.Watermark{})
	highest := kv.Watermark{Counter: math.MaxUint64, Seat: math.MaxUint16}
	set(3, highest)
	set(4, kv.Watermark{Counter: 5, Seat: 6})
	set(3, kv.Watermark{Counter: 7, Seat: 8})
	mustPut(t, e, 3, keyN(1), 0, newItem(ballotN(1), "v"))
	if err := Purge(e, 3, hashOf(keyN(1)), keyN(1), ballotN(1)); err != nil {
		t.Fatal(err)
	}
	checkWatermark(3, kv.Watermark{Counter: 7, Seat: 8})
	if e.MinBallot(3) != ballotN(1) || e.MinBallot(4) != 0 {
		t.Errorf("the minimum ballots are %v and %v", e.MinBallot(3), e.MinBallot(4))
	}
	for _, b := range []kv.Bucket{3, 4} { // Bucket 4 has only a watermark
		if err := e.DropBucket(b); err != nil {
			t.Fatal(err)
		}
		checkWatermark(b, kv.Watermark{})
	}
}
