package disk

import (
	"errors"
	"testing"
	"testing/synctest"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// The tests in this file change a store while an operation has released its shard's lock.

// duringNextLookup runs f once, after Pebble has answered a lookup.
func (s *smallStore) duringNextLookup(f func()) {
	s.db.testHookLoaded = func() {
		s.db.testHookLoaded = nil
		f()
	}
}

// A write must not replace a record that a drop has removed during the write's lookup, or is about to remove.
func TestDropOvertakesLookupOfWrite(t *testing.T) {
	for _, hasEnded := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s, written := openSmallStore(t), newWaiter()
			s.put("k", itemAt(1, 1))
			s.evict("k")
			var unblock func()
			s.duringNextLookup(func() {
				if hasEnded {
					mustDrop(t, s.Engine, 1)
				} else {
					unblock = s.blockBucket(1)
				}
			})
			go func() { written <- s.write(newWrite("k", itemAt(1, 1), itemAt(2, 1))) }()
			if synctest.Wait(); !hasEnded {
				check(t, s.countAndDeleteBucket(1))
				unblock()
			}
			if err := written.wait(); !errors.Is(err, store.ErrConflict) {
				t.Errorf("the drop had ended: %t, and the write returned %v", hasEnded, err)
			}
		})
	}
}

// A drop deletes a body before it invalidates the cached header. A read in between reports no corruption.
func TestReadDuringDropFindsNoCorruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, read := openSmallStore(t), newWaiter()
		s.put("k", itemAt(1, minSplitBytes))
		s.evict("k")
		_, err := s.head("k")
		check(t, err)
		unblock := s.blockBucket(1)
		from, to := layout.BucketRange(1)
		check(t, s.db.DeleteRange(from, to, nil))
		go func() {
			s.expectRecord("k", store.Record{})
			read <- nil
		}()
		synctest.Wait()
		s.buckets.dropCounts[1].Add(1)
		unblock()
		check(t, read.wait())
	})
}

// The body that a read loads may belong to a later write than the header that it has found in the cache.
func TestWriteOvertakesLoadOfBody(t *testing.T) {
	s := openSmallStore(t)
	s.put("k", itemAt(1, minSplitBytes))
	s.evict("k")
	_, err := s.head("k")
	check(t, err)
	check(t, setRawKey(s.Engine, bodyKeyOf("k"), []byte("later")))
	s.duringNextLookup(func() { s.put("k", itemAt(2, minSplitBytes)) })
	s.expectRecord("k", itemAt(2, minSplitBytes))
}

// A key that shares only its hash with a concurrent write is probed again, and written.
func TestWriteNewRetriesAfterUnrelatedWrite(t *testing.T) {
	s := openSmallStore(t)
	other := newWrite("other", store.Record{}, itemAt(1, 1))
	other.Hash = testHash("k")
	s.duringNextLookup(func() { check(t, s.write(other)) })
	if isWritten, done := s.startWriteNew("k", itemAt(1, 1)); !isWritten || done.wait() != nil {
		t.Error("the key was skipped")
	}
}

// A record never gets the terms of an indexer that was replaced before the record was applied.
func TestSetIndexerOvertakesWrite(t *testing.T) {
	s := openSmallStore(t)
	replaced := &store.Indexer{Extract: func(dst []store.Term, _ store.Entry) []store.Term {
		s.SetIndexer(byValue)
		return dst
	}}
	s.SetIndexer(replaced)
	s.put("single", itemAt(1, 10))
	s.SetIndexer(replaced)
	_, done := s.startWriteNew("bulk", itemAt(2, 10))
	check(t, done.wait())
	if got, want := len(storedEntries(t, s.Engine)), len(expectedEntries(t, s.Engine)); got != want || want == 0 {
		t.Errorf("the index has %d of %d entries", got, want)
	}
}
