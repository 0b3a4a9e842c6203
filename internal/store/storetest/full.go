package storetest

import (
	"errors"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// An engine at its limit rejects writes that need more space, still serves reads and deletes, and
// accepts writes again once space is free.
func testFull(t *testing.T, open OpenFunc) {
	const limit, size = 32 << 20, 1000
	e := openEngine(t, open, Options{LimitBytes: limit})
	if s := e.Stats(); s.LimitBytes != limit || s.Full {
		t.Fatalf("limit is %d, full is %v; want %d, false", s.LimitBytes, s.Full, limit)
	}
	bucket := func(i int) kv.Bucket { return kv.Bucket(i % Buckets) }
	record := func(i int) store.Record {
		r := newItem(ballotN(uint64(i+1)), "")
		r.Item.Value = make([]byte, size)
		r.Item.Value[i%size] = byte(i)
		return r
	}
	// fillUp writes new keys, starting at n, and returns the first index that gets ErrFull.
	fillUp := func(n int) int {
		t.Helper()
		for i := n; i < n+2*limit/size; i++ {
			err := tryWrite(e, newWrite(bucket(i), keyN(i), 0, record(i), nil))
			if errors.Is(err, store.ErrFull) {
				checkRecord(t, e, bucket(i), keyN(i), store.Record{})
				return i
			}
			if err != nil {
				t.Fatalf("write: %v", err)
			}
		}
		t.Fatalf("no ErrFull after %d bytes", 2*limit)
		return 0
	}
	n := fillUp(0)
	if n < limit/size/2 {
		t.Errorf("full after %d items of %d bytes, limit %d", n, size, limit)
	}
	s := e.Stats()
	if !s.Full || s.Items != int64(n) {
		t.Errorf("full is %v, %d items; want true, %d", s.Full, s.Items, n)
	}
	for i := range n {
		checkRecord(t, e, bucket(i), keyN(i), record(i))
	}
	for i := range n {
		mustPut(t, e, bucket(i), keyN(i), ballotN(uint64(i+1)), newTombstone(ballotN(uint64(i+2))))
	}
	if s := e.Stats(); s.Items != 0 || s.Tombstones != int64(n) || s.Bytes != 0 {
		t.Errorf("after deleting all: %+v", s)
	}
	for i := range n {
		if err := Purge(e, bucket(i), hashOf(keyN(i)), keyN(i), ballotN(uint64(i+2))); err != nil {
			t.Fatalf("purge: %v", err)
		}
	}
	if s := e.Stats(); s.Full || s.Items+s.Tombstones != 0 {
		t.Errorf("after purging all: %+v", s)
	}
	// Nearly all freed space is reusable.
	secondFill := fillUp(n) - n
	if secondFill < n*9/10 {
		t.Errorf("%d items fit at first, and then only %d", n, secondFill)
	}
	for b := range kv.Bucket(Buckets) {
		if err := e.DropBucket(b); err != nil {
			t.Fatalf("drop: %v", err)
		}
	}
	if s := e.Stats(); s.Full || s.Items != 0 {
		t.Errorf("after dropping all: %+v", s)
	}
}
