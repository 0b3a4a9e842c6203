package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/test/testenv"
)

// This file holds the conformance tests of reading and writing single records. In calls of mustPut and newWrite,
// the bucket precedes the key. The expected ballot follows the key, and is 0 for an absent key.

func testAbsent(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	dst := []byte("before")
	f, out, err := e.Get(0, hashOf([]byte("k")), []byte("k"), dst, 1)
	if err != nil {
		t.Fatalf("get of an absent key: %v", err)
	}
	if d := diffRecords(f.Record, store.Record{}); d != "" {
		t.Errorf("get of an absent key: %s", d)
	}
	if f.Unsynced || f.Fetched || f.LastAccess != 0 {
		t.Errorf("get of an absent key: %+v", f)
	}
	if string(out) != "before" {
		t.Errorf("get of an absent key changed dst to %q", out)
	}
	if s := e.Stats(); s.Items != 0 || s.Tombstones != 0 || s.Bytes != 0 {
		t.Errorf("an empty engine counts %+v", s)
	}
	if b := e.MinBallot(0); b != 0 {
		t.Errorf("the minimum ballot of a new bucket is %v", b)
	}
}

// testFields stores records with every combination of fields.
func testFields(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	n := 0
	for mix := range 1 << 8 {
		b := ballotN(uint64(mix + 1))
		r := newItem(b, fmt.Sprint("value ", mix))
		if mix&1 != 0 {
			r.Promise = b.Heir()
		}
		if mix&128 != 0 {
			r.Promise += 5
		}
		if mix&2 != 0 {
			r.Item.CAS = 1<<63 | 5
		}
		if mix&4 != 0 {
			r.Item.Flags = math.MaxUint32
		}
		if mix&8 != 0 {
			r.Item.Expiry = 1_700_000_000_123
		}
		r.Item.Stale, r.Item.Won = mix&16 != 0, mix&32 != 0
		if mix&64 != 0 {
			r.Item.Value = nil
		}
		r.Epoch = kv.Epoch(mix * 16_000_000)
		key := keyN(mix)
		mustPut(t, e, 1, key, 0, r)
		checkRecord(t, e, 1, key, r)
		n++
	}
	for i, r := range []store.Record{
		{Promise: ballotN(9)}, // A bare promise
		{Ballot: ballotN(2), Promise: ballotN(7), Epoch: 5, Tombstone: true},
		newTombstone(ballotN(1)),
		{Ballot: math.MaxUint64, Promise: math.MaxUint64, Epoch: math.MaxUint32,
			Item: kv.Item{Value: []byte("v"), CAS: 1, Expiry: -1}},
	} {
		key := fmt.Appendf(nil, "special %d", i)
		mustPut(t, e, 1, key, 0, r)
		checkRecord(t, e, 1, key, r)
	}
	// An accepted record can replace a bare promise.
	key := []byte("special 0")
	putOver(t, e, 1, key, store.Record{Promise: ballotN(9)}, newItem(ballotN(9), "accepted"))
	checkRecord(t, e, 1, key, newItem(ballotN(9), "accepted"))
}

func testKeys(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	var keys [][]byte
	for c := range 256 {
		keys = append(keys, []byte{byte(c)})
	}
	for n := 2; n <= kv.MaxKeyLen; n++ {
		keys = append(keys, bytes.Repeat([]byte{'x'}, n), bytes.Repeat([]byte{0}, n), bytes.Repeat([]byte{0xff}, n))
	}
	for i, k := range keys {
		mustPut(t, e, 2, k, 0, newItem(ballotN(uint64(i+1)), fmt.Sprint(i)))
	}
	for i, k := range keys {
		checkRecord(t, e, 2, k, newItem(ballotN(uint64(i+1)), fmt.Sprint(i)))
	}
	if s := e.Stats(); s.Items != int64(len(keys)) {
		t.Errorf("%d items, want %d", s.Items, len(keys))
	}
}

// testValues stores values of many lengths, and grows and shrinks one key through them.
func testValues(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	lens := []int{0, 1, 2, 7, 8, 9, 63, 64, 100, 1000, 4000, 4096, 5000}
	for n := 8 << 10; n <= testenv.ByTier(128<<10, 1<<20); n *= 2 {
		lens = append(lens, n-300, n-1, n, n+1, n*3/2)
	}
	lens = append(lens, 1<<20+17, 3_000_001)
	value := make([]byte, testenv.ByTier(4<<20, kv.MaxValueLen))
	rng := rand.NewChaCha8([32]byte{1})
	if _, err := rng.Read(value); err != nil {
		t.Fatal(err)
	}
	n := uint64(0)
	var dst []byte
	one := []byte("one")
	step := func(key []byte, expect kv.Ballot, length int) {
		t.Helper()
		n++
		r := newItem(ballotN(n), "")
		r.Item.Value = value[len(value)-length:]
		mustPut(t, e, 3, key, expect, r)
		f, out, err := e.Get(3, hashOf(key), key, append(dst[:0], "ab"...), store.NoAccess)
		if err != nil {
			t.Fatalf("get of %d bytes: %v", length, err)
		}
		if d := diffRecords(f.Record, r); d != "" {
			t.Fatalf("value of %d bytes: %s", length, d)
		}
		if len(out) != 2+length || string(out[:2]) != "ab" || !bytes.Equal(out[2:], r.Item.Value) {
			t.Fatalf("value of %d bytes was not appended to dst: %d bytes", length, len(out))
		}
		dst = out
	}
	for i, length := range lens {
		step(keyN(i), 0, length)
		step(one, mustGet(t, e, 3, one).Ballot, length)
	}
	for i := range lens {
		step(one, mustGet(t, e, 3, one).Ballot, lens[len(lens)-1-i])
	}
	bytesWanted := int64(len(one) + lens[0])
	for i, length := range lens {
		bytesWanted += int64(len(keyN(i)) + length)
	}
	if s := e.Stats(); s.Bytes != bytesWanted || s.Items != int64(len(lens)+1) {
		t.Errorf("%d items of %d bytes, want %d of %d", s.Items, s.Bytes, len(lens)+1, bytesWanted)
	}
	step([]byte("longest"), 0, len(value))
}

// A write that expects a different ballot changes nothing.
func testConditional(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	k := []byte("k")
	checkConflict := func(expect kv.Ballot, stored store.Record) {
		t.Helper()
		before := e.Stats()
		w := newWrite(0, k, expect, newItem(ballotN(100), "must not be seen"), nil)
		if err := tryWrite(e, w); !errors.Is(err, store.ErrConflict) {
			t.Fatalf("write expecting %v ended with %v, want ErrConflict", expect, err)
		}
		checkRecord(t, e, 0, k, stored)
		after := e.Stats()
		if before.Items != after.Items || before.Tombstones != after.Tombstones ||
			before.Bytes != after.Bytes || before.Writes != after.Writes {
			t.Errorf("a rejected write changed the counts: %+v, then %+v", before, after)
		}
	}
	checkConflict(ballotN(1), store.Record{})
	mustPut(t, e, 0, k, 0, newItem(ballotN(1), "one"))
	checkConflict(0, newItem(ballotN(1), "one"))
	checkConflict(ballotN(2), newItem(ballotN(1), "one"))
	mustPut(t, e, 0, k, ballotN(1), newItem(ballotN(5), "five"))
	checkConflict(ballotN(1), newItem(ballotN(5), "five"))
	mustPut(t, e, 0, k, ballotN(5), newTombstone(ballotN(6)))
	checkConflict(0, newTombstone(ballotN(6)))
	checkConflict(ballotN(5), newTombstone(ballotN(6)))
	mustPut(t, e, 0, k, ballotN(6), newItem(ballotN(7), "seven"))
	// A write may raise the promise and keep the ballot.
	r := newItem(ballotN(7), "seven")
	r.Promise = ballotN(8)
	mustPut(t, e, 0, k, ballotN(7), r)
	checkRecord(t, e, 0, k, r)
	if s := e.Stats(); s.Writes != 5 {
		t.Errorf("%d writes counted, want 5", s.Writes)
	}
	// Each callback runs once, whether the write succeeds or fails.
	d := make(completions, 10)
	e.Write(newWrite(0, k, ballotN(7), newItem(ballotN(9), "nine"), d))
	e.Write(newWrite(0, k, ballotN(7), newItem(ballotN(10), "ten"), d))
	awaitBarrier(t, e)
	<-d
	<-d
	awaitBarrier(t, e)
	if len(d) != 0 {
		t.Errorf("WriteDone was called %d extra times", len(d))
	}
}

// The caller may reuse its buffers once Write returns, and later writes do not change a value
// already read.
func testCopies(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	d := make(completions, 10)
	key, value := []byte("key"), []byte("value")
	r := newItem(ballotN(1), "")
	r.Item.Value = value
	e.Write(newWrite(0, key, 0, r, d))
	key[0], value[0] = 'X', 'X'
	got := mustGet(t, e, 0, []byte("key"))
	if dd := diffRecords(got, newItem(ballotN(1), "value")); dd != "" {
		t.Fatalf("the engine kept the caller's buffer: %s", dd)
	}
	if w := <-d; w.Err != nil {
		t.Fatal(w.Err)
	}
	mustPut(t, e, 0, []byte("key"), ballotN(1), newItem(ballotN(2), "other"))
	if string(got.Item.Value) != "value" {
		t.Errorf("the value read became %q after the next write", got.Item.Value)
	}
	got.Item.Value[0] = 'Y'
	checkRecord(t, e, 0, []byte("key"), newItem(ballotN(2), "other"))
}

// Keys with the same hash remain distinct.
func testCollisions(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	const n = 300
	for _, hash := range []uint64{0, 1, math.MaxUint64, 0x1234_5678_9abc_def0} {
		for i := range n {
			w := newWrite(4, keyN(i), 0, newItem(ballotN(uint64(i+1)), fmt.Sprint(hash, i)), nil)
			w.Key = fmt.Appendf(nil, "%x %d", hash, i)
			w.Hash = hash
			if err := tryWrite(e, w); err != nil {
				t.Fatalf("write: %v", err)
			}
		}
		for i := range n {
			if i%3 == 0 {
				key := fmt.Appendf(nil, "%x %d", hash, i)
				if err := Purge(e, 4, hash, key, ballotN(uint64(i+1))); err != nil {
					t.Fatalf("purge: %v", err)
				}
			}
		}
		for i := range n {
			key := fmt.Appendf(nil, "%x %d", hash, i)
			f, _, err := e.Get(4, hash, key, nil, store.NoAccess)
			if err != nil {
				t.Fatalf("get: %v", err)
			}
			r := newItem(ballotN(uint64(i+1)), fmt.Sprint(hash, i))
			if i%3 == 0 {
				r = store.Record{}
			}
			if d := diffRecords(f.Record, r); d != "" {
				t.Fatalf("hash %x, key %d: %s", hash, i, d)
			}
		}
	}
	seen := 0
	for en, err := range e.Scan(4) {
		if err != nil {
			t.Fatalf("scan: %v", err)
		}
		var hash uint64
		var i int
		if _, err := fmt.Sscanf(string(en.Key), "%x %d", &hash, &i); err != nil || hash != en.Hash {
			t.Fatalf("key %s was scanned with hash %x", quoteBytes(en.Key), en.Hash)
		}
		seen++
	}
	if seen != 4*200 {
		t.Errorf("%d keys scanned, want %d", seen, 4*200)
	}
}

// The same key in different buckets names different records.
func testSeparateBuckets(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	k := []byte("the same")
	for b := range kv.Bucket(Buckets) {
		mustPut(t, e, b, k, 0, newItem(ballotN(uint64(b)+1), fmt.Sprint(b)))
	}
	mustPut(t, e, 5, k, ballotN(6), newTombstone(ballotN(60)))
	if err := Purge(e, 6, hashOf(k), k, ballotN(7)); err != nil {
		t.Fatal(err)
	}
	for b := range kv.Bucket(Buckets) {
		r := newItem(ballotN(uint64(b)+1), fmt.Sprint(b))
		switch b {
		case 5:
			r = newTombstone(ballotN(60))
		case 6:
			r = store.Record{}
		}
		checkRecord(t, e, b, k, r)
		minBallot := kv.Ballot(0)
		if b == 6 {
			minBallot = ballotN(7)
		}
		if got := e.MinBallot(b); got != minBallot {
			t.Errorf("minimum ballot of bucket %d is %v, want %v", b, got, minBallot)
		}
	}
}

// testAccess checks the last access time and the fetched flag.
func testAccess(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	k := []byte("k")
	mustPut(t, e, 0, k, 0, newItem(ballotN(1), "v"))
	read := func(a store.AccessTime) store.ReadResult {
		t.Helper()
		f, _, err := e.Get(0, hashOf(k), k, nil, a)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	if read(store.NoAccess).Fetched {
		t.Error("fetched before the first read")
	}
	if read(1_000_000_007).Fetched {
		t.Error("NoAccess left a fetched flag")
	}
	f := read(store.NoAccess)
	if !f.Fetched || f.LastAccess != 1_000_000_007 {
		t.Errorf("after a read: fetched %v, accessed %d", f.Fetched, f.LastAccess)
	}
	mustPut(t, e, 0, k, ballotN(1), newItem(ballotN(2), "w"))
	if read(store.NoAccess).Fetched {
		t.Error("a write left the fetched flag")
	}
}
