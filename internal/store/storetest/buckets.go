package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests of the store.Engine methods that scan, snapshot or drop a whole bucket, and
// of Purge.

// contents holds the records of a bucket by key.
type contents map[string]store.Record

// collectScan returns the records of a scan. It fails the test on an error, a duplicate key or a
// wrong hash.
func collectScan(t tester, seq iter.Seq2[store.Entry, error]) contents {
	t.Helper()
	m := contents{}
	for en, err := range seq {
		if err != nil {
			t.Fatalf("scan: %v", err)
		}
		if _, duplicate := m[string(en.Key)]; duplicate {
			t.Fatalf("key %s was scanned twice", quoteBytes(en.Key))
		}
		if en.Hash != hashOf(en.Key) {
			t.Fatalf("key %s was scanned with hash %x, want %x", quoteBytes(en.Key), en.Hash, hashOf(en.Key))
		}
		r := en.Record
		r.Item.Value, r.CausalMeta = bytes.Clone(r.Item.Value), bytes.Clone(r.CausalMeta)
		m[string(en.Key)] = r
	}
	return m
}

func checkContents(t tester, what string, got, want contents) {
	t.Helper()
	for k, r := range want {
		g, ok := got[k]
		if !ok {
			t.Fatalf("%s: key %s is missing", what, quoteBytes([]byte(k)))
		}
		if d := diffRecords(g, r); d != "" {
			t.Fatalf("%s: key %s: %s", what, quoteBytes([]byte(k)), d)
		}
	}
	for k := range got {
		if _, ok := want[k]; !ok {
			t.Fatalf("%s: key %s is present, want absent", what, quoteBytes([]byte(k)))
		}
	}
}

// fillBucket writes n records, every tenth a tombstone, and returns them.
func fillBucket(t tester, e store.Engine, b kv.Bucket, n int) contents {
	t.Helper()
	m := contents{}
	for i := range n {
		r := newItem(ballotN(uint64(i+1)), fmt.Sprint("value ", i))
		if i%10 == 9 {
			r = newTombstone(ballotN(uint64(i + 1)))
		}
		mustPut(t, e, b, keyN(i), 0, r)
		m[string(keyN(i))] = r
	}
	return m
}

// sortedEntries returns the records of m in the order that WriteNew prefers.
func sortedEntries(m contents) (out []store.Entry) {
	for k, r := range m {
		out = append(out, store.Entry{Hash: hashOf([]byte(k)), Key: []byte(k), Record: r})
	}
	sortEntries(out)
	return out
}

// checkCounts checks that Stats matches the contents of buckets.
func checkCounts(t tester, e store.Engine, buckets ...contents) {
	t.Helper()
	var w store.Stats
	for _, m := range buckets {
		for k, r := range m {
			switch {
			case r.Tombstone:
				w.Tombstones++
			case r.Ballot == 0:
				w.Promises++
			default:
				w.Items++
				w.Bytes += int64(len(k) + r.Len())
			}
		}
	}
	s := e.Stats()
	if s.Items != w.Items || s.Tombstones != w.Tombstones || s.Promises != w.Promises || s.Bytes != w.Bytes {
		t.Fatalf("counts are %d items, %d tombstones, %d promises, %d bytes; want %d, %d, %d, %d",
			s.Items, s.Tombstones, s.Promises, s.Bytes, w.Items, w.Tombstones, w.Promises, w.Bytes)
	}
}

func testScan(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	checkContents(t, "empty bucket", collectScan(t, e.Scan(3)), nil)
	m := fillBucket(t, e, 3, 3000)
	other := fillBucket(t, e, 4, 10)
	checkContents(t, "bucket 3", collectScan(t, e.Scan(3)), m)
	checkContents(t, "bucket 3 again", collectScan(t, e.Scan(3)), m)
	checkContents(t, "bucket 4", collectScan(t, e.Scan(4)), other)
	checkContents(t, "bucket 5", collectScan(t, e.Scan(5)), nil)
	checkCounts(t, e, m, other)
	n := 0
	for _, err := range e.Scan(3) {
		if err != nil {
			t.Fatal(err)
		}
		if n++; n == 7 {
			break
		}
	}
	if n != 7 {
		t.Errorf("stopped after %d, want 7", n)
	}
	mustPut(t, e, 3, []byte("after"), 0, newItem(ballotN(1), "still works"))
}

// testScanHoldsNoLock uses the engine, the bucket and the key during a scan.
func testScanHoldsNoLock(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	m := fillBucket(t, e, 3, 300)
	n := 0
	for en, err := range e.Scan(3) {
		if err != nil {
			t.Fatal(err)
		}
		key := bytes.Clone(en.Key)
		r := m[string(key)]
		checkRecord(t, e, 3, key, r)
		mustPut(t, e, 3, key, r.Ballot, newItem(r.Ballot+1<<32, "changed while scanned"))
		e.Stats()
		if n++; n%50 == 0 {
			if s, err := e.Snapshot(3); err != nil {
				t.Fatal(err)
			} else if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if n != len(m) {
		t.Errorf("%d keys scanned, want %d", n, len(m))
	}
}

// A scan during concurrent writes returns each stable key exactly once, and no key twice.
func testScanWhileWritten(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	stable := fillBucket(t, e, 3, 400)
	stop := make(chan struct{})
	failed := make(chan error, 1)
	go func() { failed <- churnKeys(e, 3, stable, stop) }()
	for range 20 {
		got := collectScan(t, e.Scan(3))
		for k := range stable {
			if _, ok := got[k]; !ok {
				t.Errorf("key %s existed throughout but was not scanned", quoteBytes([]byte(k)))
			}
		}
	}
	close(stop)
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
}

// churnKeys overwrites the stable keys, and writes and purges others, until stop is closed.
func churnKeys(e store.Engine, b kv.Bucket, stable contents, stop <-chan struct{}) error {
	current := map[string]kv.Ballot{}
	for k, r := range stable {
		current[k] = r.Ballot
	}
	for n := uint64(1); ; n++ {
		var transient [][]byte
		for i := range 200 {
			key := fmt.Appendf(nil, "comes and goes %d %d", n, i)
			transient = append(transient, key)
			if err := tryWrite(e, newWrite(b, key, 0, newItem(ballotN(n), string(make([]byte, i))), nil)); err != nil {
				return err
			}
		}
		for k, ballot := range current {
			next := ballot + 1<<16
			nextItem := newItem(next, string(make([]byte, n*37%500)))
			if err := tryWrite(e, newWrite(b, []byte(k), ballot, nextItem, nil)); err != nil {
				return err
			}
			current[k] = next
			select {
			case <-stop:
				return nil
			default:
			}
		}
		for _, key := range transient {
			if err := Purge(e, b, hashOf(key), key, ballotN(n)); err != nil {
				return err
			}
		}
	}
}

// Later writes, purges and drops do not affect a snapshot.
func testSnapshot(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	m := fillBucket(t, e, 3, 1000)
	snap := func() store.Snapshot {
		t.Helper()
		s, err := e.Snapshot(3)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s1 := snap()
	current := contents{}
	for i := range 1000 {
		key := keyN(i)
		old := m[string(key)]
		next := old.Ballot + 1<<40
		switch i % 4 {
		case 0:
			mustPut(t, e, 3, key, old.Ballot, newItem(next, "overwritten with something longer than before"))
			current[string(key)] = newItem(next, "overwritten with something longer than before")
		case 1:
			mustPut(t, e, 3, key, old.Ballot, newTombstone(next))
			current[string(key)] = newTombstone(next)
		case 2:
			if err := Purge(e, 3, hashOf(key), key, old.Ballot); err != nil {
				t.Fatal(err)
			}
		case 3:
			current[string(key)] = old
		}
		added := fmt.Appendf(nil, "added %d", i)
		mustPut(t, e, 3, added, 0, newItem(ballotN(1), "new"))
		current[string(added)] = newItem(ballotN(1), "new")
	}
	s2 := snap()
	s3 := snap()
	checkContents(t, "the first snapshot", collectScan(t, s1.All()), m)
	checkContents(t, "the bucket", collectScan(t, e.Scan(3)), current)
	if err := s1.Close(); err != nil {
		t.Fatal(err)
	}
	if err := s3.Close(); err != nil { // Never read
		t.Fatal(err)
	}
	if err := e.DropBucket(3); err != nil {
		t.Fatal(err)
	}
	refilled := fillBucket(t, e, 3, 50)
	checkContents(t, "the second snapshot", collectScan(t, s2.All()), current)
	if err := s2.Close(); err != nil {
		t.Fatal(err)
	}
	checkContents(t, "the bucket after the drop", collectScan(t, e.Scan(3)), refilled)
	checkCounts(t, e, refilled)
	s4 := snap()
	n := 0
	for _, err := range s4.All() {
		if err != nil {
			t.Fatal(err)
		}
		if n++; n == 5 {
			break
		}
	}
	if err := s4.Close(); err != nil {
		t.Fatal(err)
	}
	empty, err := e.Snapshot(9)
	if err != nil {
		t.Fatal(err)
	}
	checkContents(t, "an empty bucket", collectScan(t, empty.All()), nil)
	if err := empty.Close(); err != nil {
		t.Fatal(err)
	}
}

// A snapshot shows one point in time. A single writer updates the keys in order, again and again, so no key may be
// ahead of an earlier key or two versions behind.
func testSnapshotIsConsistent(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	const keys = 60
	for i := range keys {
		mustPut(t, e, 3, keyN(i), 0, newItem(ballotN(1), ""))
	}
	stop, failed := make(chan struct{}), make(chan error, 1)
	go func() {
		for n := uint64(2); ; n++ {
			for i := range keys {
				nextItem := newItem(ballotN(n), string(make([]byte, n%300)))
				if err := tryWrite(e, newWrite(3, keyN(i), ballotN(n-1), nextItem, nil)); err != nil {
					failed <- err
					return
				}
				select {
				case <-stop:
					failed <- nil
					return
				default:
				}
			}
		}
	}()
	for range 60 {
		s, err := e.Snapshot(3)
		if err != nil {
			t.Fatal(err)
		}
		got := collectScan(t, s.All())
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		first, before := got[string(keyN(0))].Ballot.Counter(), uint64(0)
		for i := range keys {
			r, ok := got[string(keyN(i))]
			n := r.Ballot.Counter()
			if !ok || n > first || n+1 < first || i > 0 && n > before {
				t.Fatalf("key %d is in round %d, the one before in %d, the first in %d", i, n, before, first)
			}
			before = n
		}
	}
	close(stop)
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
}

func testDrop(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	fillBucket(t, e, 3, 500)
	other := fillBucket(t, e, 2, 20)
	another := fillBucket(t, e, 4, 20)
	k := []byte("purged")
	mustPut(t, e, 3, k, 0, newTombstone(ballotN(8)))
	if err := Purge(e, 3, hashOf(k), k, ballotN(8)); err != nil {
		t.Fatal(err)
	}
	if err := e.DropBucket(3); err != nil {
		t.Fatalf("drop: %v", err)
	}
	if f := e.MinBallot(3); f != 0 {
		t.Errorf("the minimum ballot is %v after a drop", f)
	}
	checkContents(t, "the dropped bucket", collectScan(t, e.Scan(3)), nil)
	checkRecord(t, e, 3, keyN(0), store.Record{})
	checkContents(t, "the bucket below", collectScan(t, e.Scan(2)), other)
	checkContents(t, "the bucket above", collectScan(t, e.Scan(4)), another)
	checkCounts(t, e, other, another)
	if err := e.DropBucket(9); err != nil {
		t.Errorf("drop of an empty bucket: %v", err)
	}
	m := fillBucket(t, e, 3, 30)
	checkContents(t, "the bucket, filled again", collectScan(t, e.Scan(3)), m)
	if err := e.DropBucket(3); err != nil {
		t.Fatal(err)
	}
	if skipped := writeNew(t, e, 3, sortedEntries(m)); len(skipped) > 0 {
		t.Fatalf("WriteNew after a drop skipped %v", skipped)
	}
	checkContents(t, "the bucket after WriteNew", collectScan(t, e.Scan(3)), m)
}

func testPurge(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	m := fillBucket(t, e, 3, 40)
	purge := func(key []byte, b kv.Ballot) error { return Purge(e, 3, hashOf(key), key, b) }
	// A purge of a changed or absent record has no effect.
	for _, c := range []struct {
		key []byte
		at  kv.Ballot
	}{{keyN(5), ballotN(5)}, {keyN(5), ballotN(7)}, {[]byte("absent"), ballotN(1)}} {
		if err := purge(c.key, c.at); !errors.Is(err, store.ErrConflict) {
			t.Errorf("purge of %s at %v: %v, want ErrConflict", c.key, c.at, err)
		}
	}
	if f := e.MinBallot(3); f != 0 {
		t.Errorf("a rejected purge raised the minimum ballot to %v", f)
	}
	checkContents(t, "the bucket", collectScan(t, e.Scan(3)), m)

	minBallot := kv.Ballot(0)
	for _, i := range []int{9, 3, 19, 39, 29, 0} {
		key := keyN(i)
		b := m[string(key)].Ballot
		if err := purge(key, b); err != nil {
			t.Fatalf("purge of %s: %v", key, err)
		}
		delete(m, string(key))
		if minBallot = max(minBallot, b); e.MinBallot(3) != minBallot {
			t.Errorf("the minimum ballot is %v, want %v", e.MinBallot(3), minBallot)
		}
		checkRecord(t, e, 3, key, store.Record{})
		if err := purge(key, b); !errors.Is(err, store.ErrConflict) {
			t.Errorf("second purge of %s: %v, want ErrConflict", key, err)
		}
	}
	checkContents(t, "the bucket", collectScan(t, e.Scan(3)), m)
	checkCounts(t, e, m)
	// A purged key can be written like a new one.
	mustPut(t, e, 3, keyN(9), 0, newItem(ballotN(77), "back"))
	checkRecord(t, e, 3, keyN(9), newItem(ballotN(77), "back"))
	if f := e.MinBallot(3); f != minBallot {
		t.Errorf("a write moved the minimum ballot to %v", f)
	}
	for at, want := range map[kv.Ballot]kv.Ballot{minBallot - 1: minBallot, minBallot + 9: minBallot + 9} {
		if err := e.RaiseMinBallot(3, at); err != nil || e.MinBallot(3) < want {
			t.Errorf("the minimum ballot raised to %v is %v, want %v (%v)", at, e.MinBallot(3), want, err)
		}
	}
}
