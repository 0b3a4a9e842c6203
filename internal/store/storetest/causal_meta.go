package storetest

import (
	"bytes"
	"errors"
	"math"
	"testing"

	"unkai"
	"unkai/internal/store"
)

// tailed is a record with a tail: the promise may be any number.
func tailed(b, promise unkai.Ballot, value, tail string) store.Record {
	r := item(b, value)
	r.Promise, r.CausalMeta = promise, []byte(tail)
	return r
}

// testTails: a record has its tail next to its value, whatever their lengths, and its
// promise is any number.
func testTails(t *testing.T, open OpenFunc) {
	e := begin(t, open, Options{})
	noise := func(n int, seed byte) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = seed + byte(i*7+i>>8)
		}
		return b
	}
	lens := []int{0, 1, 50, 16_000, 70_000, 200_000}
	promises := []unkai.Ballot{0, 1, at(1), at(500), math.MaxUint64}
	one, was := []byte("one"), store.Record{}
	m := contents{}
	for n := range 2 * len(lens) * len(lens) {
		r := item(at(uint64(n+1)), "")
		r.Item.Value, r.CausalMeta = noise(lens[n%len(lens)], 1), noise(lens[n/len(lens)%len(lens)], 2)
		if r.Promise = promises[n%len(promises)]; n%7 == 0 {
			r.Promise = r.Ballot.Heir()
		}
		if n%5 == 0 {
			r.Item.Flags, r.Item.Expiry, r.Item.CAS = 3, -4, 5
		}
		if n%11 == 0 {
			r.Tombstone, r.Item = true, unkai.Item{}
		}
		if len(r.CausalMeta) == 0 {
			r.Promise = r.Ballot
		}
		putOver(t, e, 1, one, was, r)
		want(t, e, 1, one, r)
		was = r
		put(t, e, 1, keyN(n), 0, r)
		m[string(keyN(n))] = r
		f, out, err := e.Get(1, hashOf(one), one, []byte("before"), store.NoAccess)
		if err != nil || string(out) != "before"+string(r.Item.Value)+string(r.CausalMeta) {
			t.Fatalf("get appended %d bytes to dst, want %d (%v)", len(out)-len("before"), r.Len(), err)
		}
		_ = append(f.Record.Item.Value, "more"...)
		if !bytes.Equal(f.Record.CausalMeta, r.CausalMeta) {
			t.Fatal("who appends to the value overwrites the tail")
		}
	}
	m["one"] = was
	same(t, "the bucket", collect(t, e.Scan(1)), m)
	counts(t, e, m)
	if left := writeNew(t, e, 2, entries(m)); len(left) > 0 {
		t.Fatalf("left are %v", left)
	}
	same(t, "its copy", collect(t, e.Scan(2)), m)
	for k, r := range m {
		want(t, e, 2, []byte(k), r)
	}
	counts(t, e, m, m)
	for i, r := range []store.Record{
		{Promise: at(5), CausalMeta: []byte("t")},
		{Ballot: at(5), Tombstone: true, Item: unkai.Item{CAS: 1}, CausalMeta: []byte("t")},
		{Ballot: at(5), Promise: at(5), Item: unkai.Item{CAS: 1}, CausalMeta: make([]byte, store.MaxCausalMetaLen+1)},
	} {
		if err := try(e, newWrite(0, one, 0, r, nil)); !errors.Is(err, store.ErrInvalidRecord) {
			t.Errorf("write of record %d: %v, want ErrInvalid", i, err)
		}
	}
}

// testForget: a record with a tail goes on condition of all that it says, and leaves the
// floor alone; and Purge and Forget do not take each other's records.
func testForget(t *testing.T, open OpenFunc) {
	e := begin(t, open, Options{})
	k, high := []byte("k"), unkai.Ballot(math.MaxUint64)
	forget := func(at, promised unkai.Ballot) error { return e.PurgeEventual(3, hashOf(k), k, at, promised) }
	refused := func(what string, err error, stands store.Record) {
		t.Helper()
		if !errors.Is(err, store.ErrConflict) {
			t.Errorf("%s: %v, want ErrConflict", what, err)
		}
		want(t, e, 3, k, stands)
	}
	refused("forget of nothing", forget(at(1), at(1)), store.Record{})
	refused("forget of nothing at 0", forget(0, 0), store.Record{})
	strong := item(at(1), "v")
	put(t, e, 3, k, 0, strong)
	refused("forget of a strong key", forget(at(1), at(1)), strong)
	for _, r := range []store.Record{
		tailed(at(5), high, "v", "tail"), tailed(at(6), 0, "", "tail"), tailed(at(7), at(7), string(make([]byte, 90_000)), "t"),
		{Ballot: at(9), Promise: 7, Tombstone: true, CausalMeta: []byte("tail")},
	} {
		for _, synced := range []bool{false, true} {
			putOver(t, e, 3, k, get(t, e, 3, k), r)
			if synced {
				barrier(t, e)
			}
			refused("purge of an always writable key", e.Purge(3, hashOf(k), k, r.Ballot), r)
			refused("purge of one at 0", e.Purge(3, hashOf(k), k, 0), r)
			refused("forget at another ballot", forget(r.Ballot+1, r.Promise), r)
			refused("forget at another promise", forget(r.Ballot, r.Promise+1), r)
			if err := forget(r.Ballot, r.Promise); err != nil {
				t.Fatalf("forget: %v", err)
			}
			want(t, e, 3, k, store.Record{})
			if f := e.MinBallot(3); f != 0 {
				t.Fatalf("it raised the floor to %v", f)
			}
			counts(t, e)
		}
	}
}

// testWatermark: a bucket has the watermark that it was given last, until it is dropped.
func testWatermark(t *testing.T, open OpenFunc) {
	e := begin(t, open, Options{})
	is := func(b unkai.Bucket, w unkai.Watermark) {
		t.Helper()
		if got := e.Watermark(b); got != w {
			t.Errorf("the watermark of bucket %d is %+v, want %+v", b, got, w)
		}
	}
	set := func(b unkai.Bucket, w unkai.Watermark) {
		t.Helper()
		if err := e.SetWatermark(b, w); err != nil {
			t.Fatal(err)
		}
		is(b, w)
	}
	is(3, unkai.Watermark{})
	most := unkai.Watermark{Counter: math.MaxUint64, Seat: math.MaxUint16}
	set(3, most)
	set(4, unkai.Watermark{Counter: 5, Seat: 6})
	set(3, unkai.Watermark{Counter: 7, Seat: 8})
	put(t, e, 3, keyN(1), 0, item(at(1), "v"))
	if err := e.Purge(3, hashOf(keyN(1)), keyN(1), at(1)); err != nil {
		t.Fatal(err)
	}
	is(3, unkai.Watermark{Counter: 7, Seat: 8})
	if e.MinBallot(3) != at(1) || e.MinBallot(4) != 0 {
		t.Errorf("the floors are %v and %v", e.MinBallot(3), e.MinBallot(4))
	}
	for _, b := range []unkai.Bucket{3, 4} { // the latter has nothing else
		if err := e.DropBucket(b); err != nil {
			t.Fatal(err)
		}
		is(b, unkai.Watermark{})
	}
}
