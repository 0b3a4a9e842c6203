package coordinator_test

import (
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/tools/lincheck"
)

var seed = flag.Uint64("seed", 1, "the first seed of random operations; 0: a new one each time")

// firstSeed returns the -seed flag. The default is fixed, so runs are reproducible.
func firstSeed() uint64 {
	if *seed == 0 {
		return rand.Uint64()
	}
	return *seed
}

// randomOp returns an operation on one of a few keys. seen holds the last CAS unique that the
// client received for each key. A CAS uses that unique or a nearby one, which may belong to an
// in-doubt item.
func randomOp(r *rand.Rand, seen map[string]uint64) kv.Op {
	op := kv.Op{Key: []byte("k" + strconv.Itoa(r.IntN(10))), Value: []byte(strconv.Itoa(r.IntN(1000)))}
	op.Kind = []kv.Kind{
		kv.Get, kv.Get, kv.Get, kv.Set, kv.Set, kv.Set, kv.Add, kv.Replace, kv.Append, kv.Prepend,
		kv.Increment, kv.Decrement, kv.Delete, kv.Delete, kv.Touch, kv.Touch,
	}[r.IntN(16)]
	switch op.Kind {
	case kv.Touch:
		op.Expiry = 1e12 + r.Int64N(1000)
	case kv.Get:
		op.Meta, op.Vivify = r.IntN(2) == 0, r.IntN(8) == 0
	case kv.Increment, kv.Decrement:
		op.Delta, op.Vivify, op.Initial = uint64(r.IntN(5)), r.IntN(2) == 0, 10
	}
	switch op.Kind {
	case kv.Set, kv.Append, kv.Prepend, kv.Increment, kv.Decrement, kv.Delete:
		if cas := seen[string(op.Key)]; cas != 0 && r.IntN(2) == 0 {
			op.Compare = true
			op.CAS = uint64(kv.Ballot(cas) + kv.MakeBallot(uint64(r.IntN(3)), 0))
		}
	}
	switch op.Kind {
	case kv.Set:
		op.Invalidate = op.Compare && r.IntN(3) == 0
	case kv.Delete:
		op.Invalidate = r.IntN(3) == 0
	}
	return op
}

// Batches of random operations on a few keys must be linearizable on a disk that is slow, rejects
// writes and hangs.
func TestLinearizable(t *testing.T) {
	s := firstSeed()
	t.Logf("replay with -run TestLinearizable -seed %d", s)
	var history lincheck.History
	synctest.Test(t, func(t *testing.T) { runWithDiskFaults(t, s, &history) })
	// Check outside the synctest bubble, where the time limit could never expire.
	if v := history.Check(10 * time.Minute); !v.Linearizable {
		path := filepath.Join(os.TempDir(), "unkai-coordinator-"+strconv.FormatUint(s, 10)+".html")
		f, err := os.Create(path)
		if err == nil {
			err = errors.Join(v.WriteHTML(f), f.Close())
		}
		t.Errorf("%d operations are not linearizable (undecided: %v); see %s (%v)", history.Len(), v.TimedOut, path, err)
	}
}

func runWithDiskFaults(t *testing.T, s uint64, history *lincheck.History) {
	const timeout = time.Second
	h := newSingleNode(timeout)
	h.engine.setManualSync(true)
	stop, syncer := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(syncer)
		r := rand.New(rand.NewPCG(s, 0))
		for n := 0; ; n++ {
			select {
			case <-h.engine.arrived:
			case <-stop:
				h.engine.syncWrites(nil)
				return
			}
			switch {
			case n%20 == 19:
				time.Sleep(2 * timeout) // The disk hangs until all operations time out
			case r.IntN(20) == 0:
				h.engine.rejectWrites(store.ErrFull, 3)
			}
			h.engine.syncWrites(nil)
		}
	}()
	var wg sync.WaitGroup
	for client := range 8 {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(s, uint64(client)+1))
			seen := map[string]uint64{}
			for range 150 {
				var b kv.Batch
				var ends []func(kv.Result)
				for range 1 + r.IntN(4) {
					op := randomOp(r, seen)
					*b.Add() = op
					ends = append(ends, history.StartOp(client, op))
				}
				b.Run(h.Do)
				for i, res := range b.Results {
					if res.Status == kv.OK && res.Item.CAS != 0 {
						seen[string(b.Ops[i].Key)] = res.Item.CAS
					}
					if res.Err != nil && !errors.Is(res.Err, store.ErrFull) && res.Status != kv.InDoubt && res.Status != kv.Failed {
						t.Errorf("status %d with error %v", res.Status, res.Err)
					}
					ends[i](res)
				}
			}
		})
	}
	wg.Wait()
	close(stop)
	<-syncer
	if st := h.Stats(); st.Shared == 0 || st.Timeouts == 0 {
		t.Errorf("the run had no shared rounds or no timeouts: %+v", st)
	}
}
