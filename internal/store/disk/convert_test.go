package disk

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// The converter rewrites each large, readable record once, in batches. It stops after an error, on a full disk, and
// during Close.
func TestConverterRewritesLargeRecords(t *testing.T) {
	errWrite := errors.New("the write has failed")
	firstBatch := [][]uint64{{0, 3}}
	for _, c := range []struct {
		name       string
		afterBatch func(space *spaceMonitor, cancel func()) error
		want       [][]uint64
		wantErr    error
	}{
		{"complete", func(*spaceMonitor, func()) error { return nil }, [][]uint64{{0, 3}, {4}}, nil},
		{"failed write", func(*spaceMonitor, func()) error { return errWrite }, firstBatch, errWrite},
		{"full", func(m *spaceMonitor, _ func()) error { m.full.Store(true); return nil }, firstBatch, store.ErrFull},
		{"closed", func(_ *spaceMonitor, cancel func()) error { cancel(); return nil }, firstBatch, context.Canceled},
	} {
		synctest.Test(t, func(t *testing.T) {
			const unreadable = 2
			valueLens := []int{minSplitBytes, minSplitBytes - 1, minSplitBytes, minSplitBytes, minSplitBytes}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var got [][]uint64
			conv := &converter{space: newSampledDisk(t).spaceMonitor}
			conv.space.maxPending = 8 * 2 * minSplitBytes // A batch takes an eighth
			conv.scanStored = func(_ kv.Bucket, ranges []store.HashRange, _ bool) storedScan {
				return func(yield func(*storedEntry, error) bool) {
					for hash := ranges[0].First; hash < uint64(len(valueLens)); hash++ {
						entry := store.Entry{Hash: hash, Key: []byte("k"), Record: itemAt(1, valueLens[hash])}
						if !yield(&storedEntry{Entry: entry}, map[uint64]error{unreadable: store.ErrCorrupt}[hash]) {
							return
						}
					}
				}
			}
			conv.rewriteItems = func(writes []store.Write) error {
				time.Sleep(time.Second) // The pause after a batch is proportional to its duration
				var hashes []uint64
				for _, w := range writes {
					hashes, valueLens[w.Hash] = append(hashes, w.Hash), 0 // A scan omits the value of a split record
				}
				if got = append(got, hashes); len(got) > len(valueLens) {
					t.Fatal("the conversion does not end")
				}
				return c.afterBatch(conv.space, cancel)
			}
			err := conv.convertBucket(ctx, 1)
			if !slices.EqualFunc(got, c.want, slices.Equal) || !errors.Is(err, c.wantErr) {
				t.Errorf("%s: got the batches %v and %v", c.name, got, err)
			}
		})
	}
}

// The sweeper must be able to move due entries in a full store. Keys without an item are skipped.
func TestRewriteSkipsKeysWithoutItem(t *testing.T) {
	s := openSmallStore(t)
	s.put("item", itemAt(1, 10))
	s.put("deleted", tombstoneAt(1))
	s.space.full.Store(true)
	s.space.rejectValues.Store(true)
	var writes []store.Write
	for _, key := range []string{"item", "deleted", "absent"} {
		writes = append(writes, *newWrite(key, store.Record{}, store.Record{}))
	}
	before := s.Stats().Writes
	if err := s.rewriteItems(writes); err != nil || s.Stats().Writes != before+1 {
		t.Errorf("%d records were rewritten: %v", s.Stats().Writes-before, err)
	}
	if err := s.rewriteItems(append(writes, store.Write{Key: make([]byte, maxKeyLength+1)})); err == nil {
		t.Error("the error of the last write is lost")
	}
}
