package storetest

import (
	"errors"
	"iter"
	"math"
	"strings"
	"testing"

	"unkai/internal/store"
)

// This file holds the conformance tests of the store.Engine operations that do not transfer a value.

// valueSizes lie on both sides of the sizes at which the engines change a record's layout.
var valueSizes = []int{0, 2, 100, 600, 1000, 4000, 16 << 10, 300 << 10}

// newKeepValue returns a write that replaces old with r, and omits r's value.
func newKeepValue(key []byte, old, r store.Record) *store.Write {
	r.Item.Value = nil
	w := newOverwrite(bucketOf(hashOf(key)), key, old, r)
	w.KeepValue = true
	return w
}

// Touches and promises keep the value, its terms and its size, also while earlier writes are pending.
func testKeepValue(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{ExactBuckets: true})
	e.SetIndexer(wordIndexer)
	var wantBytes int64
	for i, size := range valueSizes {
		key := keyN(i)
		b := bucketOf(hashOf(key))
		r := newItem(ballotN(1), ("a" + strings.Repeat(" ", size))[:size])
		const writes = 7
		done := make(completions, writes)
		e.Write(newWrite(b, key, 0, r, done))
		for n := uint64(2); n <= writes; n++ {
			old := r
			if r.Promise = ballotN(10 * n); n%2 == 0 {
				r.Ballot = r.Promise
				r.Epoch++
				r.Item.Expiry = int64(n % 4 * 1000)
			}
			w := newKeepValue(key, old, r)
			w.Callback = done
			e.Write(w)
			checkRecord(t, e, b, key, r)
			if n > 3 {
				awaitBarrier(t, e)
			}
		}
		for range writes {
			if w := <-done; w.Err != nil || w.KeepValue && w.Record.Item.Value != nil {
				t.Fatalf("write at %v has the error %v and %d bytes", w.Record.Promise, w.Err, w.Record.Len())
			}
		}
		checkRecord(t, e, b, key, r)
		if d := diffRecords(collectScan(t, e.Scan(b))[string(key)], r); d != "" {
			t.Errorf("scan of %d bytes: %s", size, d)
		}
		wantBytes += int64(len(key) + size)
	}
	if got := e.Stats().Bytes; got != wantBytes {
		t.Errorf("the store counts %d bytes, want %d", got, wantBytes)
	}
	checkIndex(t, e)
}

// KeepValue needs the expected item, in the same consistency mode.
func testKeepValueConflicts(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	item := newItem(ballotN(1), strings.Repeat("v", 5000))
	olds := []store.Record{{}, {Promise: ballotN(1)}, newTombstone(ballotN(1)), item}
	if _, hasOneMode := e.(causalEngine); !hasOneMode {
		eventual := item
		eventual.CausalMeta = []byte("meta")
		olds = append(olds, eventual)
	}
	for i, old := range olds {
		key := keyN(i)
		w := newKeepValue(key, old, newItem(ballotN(5), ""))
		if old.Kind() != store.KindNone {
			mustPut(t, e, w.Bucket, key, 0, old)
		}
		if diffRecords(old, item) == "" {
			w.ExpectedPromise = ballotN(2)
		}
		if err := tryWrite(e, w); !errors.Is(err, store.ErrConflict) {
			t.Errorf("record %d: got %v, want ErrConflict", i, err)
		}
		keptTombstone := newKeepValue(key, old, newTombstone(ballotN(5)))
		if err := tryWrite(e, keptTombstone); !errors.Is(err, store.ErrInvalidRecord) {
			t.Errorf("tombstone over record %d: got %v, want ErrInvalidRecord", i, err)
		}
		checkRecord(t, e, w.Bucket, key, old)
	}
}

// ScanHeads and PeekHeads agree with ScanRanges.
func testScanHeads(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	fillBucket(t, e, 3, 50)
	for i, size := range valueSizes {
		r := newItem(ballotN(1), strings.Repeat("v", size))
		mustPut(t, e, 3, keyN(1000+i), 0, r)
		r.CausalMeta = []byte("meta")
		mustPut(t, e, 3, keyN(2000+i), 0, r)
	}
	ranges := []store.HashRange{{First: 0, Last: 1 << 62}, {First: 1 << 63, Last: math.MaxUint64}}
	var want []store.HeadEntry
	for x, err := range e.ScanRanges(3, ranges) {
		if err != nil {
			t.Fatal(err)
		}
		want = append(want, x.Clone().Head())
	}
	checkHeads(t, e.PeekHeads(3, ranges), want)
	checkHeads(t, e.ScanHeads(3, ranges), want)
}

func checkHeads(t *testing.T, heads iter.Seq2[store.HeadEntry, error], want []store.HeadEntry) {
	t.Helper()
	for got, err := range heads {
		if err != nil || len(want) == 0 {
			t.Fatalf("unexpected key %q, error %v", got.Key, err)
		}
		w := want[0]
		if string(got.Key) != string(w.Key) || got.Hash != w.Hash || diffRecords(got.Record, w.Record) != "" ||
			got.ValueLen != w.ValueLen || got.CausalMetaLen != w.CausalMetaLen {
			t.Fatalf("got %+v, want %+v", got, w)
		}
		want = want[1:]
	}
	if len(want) > 0 {
		t.Errorf("%d keys are missing", len(want))
	}
}

// Prefetch accepts present and absent keys, and records no access.
func testPrefetch(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	var next []store.Location
	for i := range store.PrefetchSize {
		next = append(next, store.Location{Hash: hashOf(keyN(i)), Key: keyN(i), HeadOnly: i%2 == 1})
	}
	item := newItem(ballotN(1), "value")
	mustPut(t, e, 0, keyN(0), 0, item)
	e.Prefetch(nil)
	e.Prefetch(next)
	if f, err := e.Head(0, next[0].Hash, next[0].Key); err != nil || f.Fetched {
		t.Errorf("got %+v and error %v, want an item that was not fetched", f, err)
	}
	checkRecord(t, e, 0, keyN(0), item)
	checkRecord(t, e, 0, keyN(1), store.Record{})
}
