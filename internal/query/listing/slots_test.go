package listing

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
	"unkai/internal/replication/bucketrpc"
)

// Running and waiting scans must leave workers for transfers and repair, and slots for lookups in an index.
func TestScansLeaveWorkersAndLookupSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Config{Client: new(bucketrpc.Client)})
		var scans sync.WaitGroup
		var rejected, started atomic.Int64
		for range peer.MaxConcurrent {
			scans.Go(func() {
				if l.scans.acquire(t.Context()) {
					started.Add(1)
				} else {
					rejected.Add(1)
				}
			})
		}
		synctest.Wait()
		if rejected.Load() != 12 || started.Load() != maxScans {
			t.Errorf("%d free workers and %d started scans, want 12 and %d", rejected.Load(), started.Load(), maxScans)
		}
		search, lookup := &queryRequest{}, &queryRequest{conditions: make([]indexCondition, 1)}
		if l.acquireQuerySlot(search) != nil || l.acquireQuerySlot(lookup) == nil {
			t.Error("want a slot for a lookup, and none for a search without conditions")
		}
		for range maxScans {
			l.scans.release()
		}
		scans.Wait()
		if started.Load() != maxScans+maxWaitingScans {
			t.Errorf("%d scans have started", started.Load())
		}
	})
}

func TestSlotsAreGrantedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := newSlotPool(1, 4, time.Second)
		pool.tryAcquire()
		canceled, cancel := context.WithCancel(t.Context())
		var waiters sync.WaitGroup
		var order []int
		for i, ctx := range []context.Context{t.Context(), canceled, t.Context(), t.Context(), t.Context()} {
			waiters.Go(func() {
				if pool.acquire(ctx) {
					order = append(order, i)
					pool.release()
				}
			})
			synctest.Wait()
		}
		cancel()
		synctest.Wait()
		pool.release()
		waiters.Wait()
		if !slices.Equal(order, []int{0, 2, 3}) {
			t.Errorf("the waiters ran in the order %v", order)
		}
		if !pool.tryAcquire() || pool.acquire(t.Context()) || pool.hasWaiters() {
			t.Error("want one free slot, and no waiter after a timeout")
		}
	})
}
