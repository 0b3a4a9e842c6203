package replica_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// slowWatermarkStore is a store with one watermark. A write of it becomes visible when the test commits it.
type slowWatermarkStore struct {
	store.Engine
	commits chan struct{}
	counter atomic.Uint64
}

func (*slowWatermarkStore) Stats() store.Stats { return store.Stats{} }

func (e *slowWatermarkStore) Watermark(kv.Bucket) kv.Watermark {
	return kv.Watermark{Counter: e.counter.Load(), Seat: 1}
}

func (e *slowWatermarkStore) SetWatermark(_ kv.Bucket, w kv.Watermark) error {
	<-e.commits
	e.counter.Store(w.Counter)
	return nil
}

// Repair can adopt another replica's watermark while a newer one waits for its fsync.
func TestConcurrentCallsNeverLowerTheWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
		engine := &slowWatermarkStore{commits: make(chan struct{})}
		local := replica.New(engine, 1, func() *topology.View { return &top.View })
		var calls sync.WaitGroup
		for _, counter := range []uint64{200, 100} {
			calls.Go(func() {
				if err := local.SetWatermark(0, kv.Watermark{Counter: counter, Seat: 1}); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		engine.commits <- struct{}{} // Commits the first write
		synctest.Wait()
		close(engine.commits)
		calls.Wait()
		if got := local.Watermark(0).Counter; got != 200 {
			t.Errorf("got watermark %d, want 200", got)
		}
	})
}
