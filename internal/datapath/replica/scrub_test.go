package replica_test

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/replication/scrub"
)

type memFile []byte

func (f *memFile) Load() ([]byte, error) {
	if *f == nil {
		return nil, fs.ErrNotExist
	}
	return *f, nil
}

func (f *memFile) Save(b []byte) error {
	*f = b
	return nil
}

// A node that restarts every day still scrubs all records.
func TestScrubContinuesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openFilled(t)
		var position memFile
		var records, passes int64
		for passes == 0 {
			if records > 1000 {
				t.Fatal("the scrub makes no progress")
			}
			s := &scrub.Scrubber{Replica: h.Local, Position: &position, OnError: func(_ kv.Bucket, err error) { t.Error(err) }}
			ctx, cancel := context.WithTimeout(t.Context(), 18*time.Hour) // A quarter of a pass
			s.Run(ctx)
			cancel()
			records, passes = records+s.Stats().Records, s.Stats().Passes
		}
		if s := h.engine.Stats(); records != s.Items+s.Tombstones+s.Promises {
			t.Errorf("scrubbed %d records in one pass over %+v", records, s)
		}
	})
}

func (h *harness) scrubAll(t *testing.T) (mismatches int64) {
	t.Helper()
	s := &scrub.Scrubber{Replica: h.Local}
	for b := range kv.Bucket(buckets) {
		if err := s.Scrub(t.Context(), b, 0); err != nil {
			t.Fatal(err)
		}
	}
	return s.Stats().Mismatches
}

func TestScrubCorrectsTreesAndCounters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openFilled(t)
		stale := h.Checkpoint()
		h.restart(t, stale)
		h.acceptWait(t, "a-new", ballot(1000))
		h.restart(t, stale)
		if n := h.scrubAll(t); n != 1 {
			t.Errorf("got %d mismatches after a write that the tree missed, want 1", n)
		}
		h.checkTrees(t)
		h.checkUsage(t)

		wrong := h.Checkpoint()
		wrong[len(wrong)-2] ^= 2 // The last bucket's key count
		h.restart(t, wrong)
		if n := h.scrubAll(t); n != 1 {
			t.Errorf("got %d mismatches with a wrong counter, want 1", n)
		}
		h.checkUsage(t)
	})
}

// Concurrent writes do not make the scrubber rebuild a tree.
func TestWritesDuringScrubAreNoMismatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openFilled(t)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(5, 6))
			for n := uint64(1000); ctx.Err() == nil; n++ {
				h.writeRandomly(rng, fmt.Sprint("a", n%300), ballot(n))
				time.Sleep(10 * time.Microsecond)
			}
		})
		if n := h.scrubAll(t); n != 0 || h.ScannedRecords()["rebuild"] > 0 {
			t.Errorf("got %d mismatches and scans of %v", n, h.ScannedRecords())
		}
		cancel()
		wg.Wait()
	})
}

// A bucket that changes during every scrub still gets its counters corrected.
func TestScrubCorrectsCountersOfBusyBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openFilled(t)
		wrong := h.Checkpoint()
		wrong[len(wrong)-2] ^= 32 // Changes the last bucket's key count by 16
		h.restart(t, wrong)
		key := "a"
		for h.call(key).Bucket != buckets-1 {
			key += "a"
		}
		s := &scrub.Scrubber{Replica: h.Local}
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := s.Scrub(t.Context(), buckets-1, 0); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait() // The scrub pauses before it checks the counters
		h.acceptWait(t, key, ballot(1000))
		wg.Wait()
		h.checkUsage(t)
	})
}
