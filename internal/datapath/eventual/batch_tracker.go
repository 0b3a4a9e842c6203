package eventual

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

// batchTracker lets a caller wait for the batches that are currently running.
type batchTracker struct {
	running    [2]atomic.Int64 // The running batches, by the parity of the phase in which they started
	phase      atomic.Uint32
	waiterSlot chan struct{} // Semaphore that admits one waiter at a time
}

// registerBatch counts a batch. The caller must decrement the returned counter when the batch ends.
func (t *batchTracker) registerBatch() *atomic.Int64 {
	n := &t.running[t.phase.Load()&1]
	n.Add(1)
	return n
}

// waitForRunning waits for the batches that are running now. It flips the phase twice, to cover a
// batch that has read the phase but not yet incremented its counter.
func (t *batchTracker) waitForRunning(ctx context.Context) error {
	select {
	case t.waiterSlot <- struct{}{}:
		defer func() { <-t.waiterSlot }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for range 2 {
		old := &t.running[(t.phase.Add(1)-1)&1]
		for old.Load() > 0 {
			if err := wait.Sleep(ctx, time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}
