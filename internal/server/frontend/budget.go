package frontend

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

// budget limits the total bytes in large buffers across all connections and sessions.
type budget struct {
	size      int64
	maxWait   time.Duration
	available atomic.Int64
	turn      chan struct{} // Held by the first of the waiting requests
	released  wait.Signal
}

func (b *budget) init(size int64, maxWait time.Duration) {
	b.size = size
	b.maxWait = maxWait
	b.available.Store(size)
	b.turn = make(chan struct{}, 1)
	b.released = wait.NewSignal()
}

func (b *budget) tryAcquire(n int) bool { return b.takeIfLeft(n, 0) }

// takeIfLeft acquires n bytes if that leaves the given number available.
func (b *budget) takeIfLeft(n int, left int64) bool {
	for {
		available := b.available.Load()
		if available-int64(n) < left {
			return false
		}
		if b.available.CompareAndSwap(available, available-int64(n)) {
			return true
		}
	}
}

// acquire waits its turn for n bytes. It leaves a quarter of the budget to requests that cannot wait.
// The caller should hold little memory, or waiters could block each other until their timeout.
func (b *budget) acquire(ctx context.Context, n int) bool {
	left := b.size / 4
	if b.maxWait == 0 || int64(n) > b.size-left {
		return b.tryAcquire(n)
	}
	if len(b.turn) == 0 && b.takeIfLeft(n, left) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, b.maxWait)
	defer cancel()
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return false
	}
	for !b.takeIfLeft(n, left) {
		select {
		case <-b.released:
		case <-ctx.Done():
			return b.tryAcquire(n)
		}
	}
	return true
}

func (b *budget) release(n int) {
	if b.available.Add(int64(n)); len(b.turn) > 0 {
		b.released.Notify()
	}
}

// isScarce reports whether half of the budget is in use.
func (b *budget) isScarce() bool { return b.available.Load() < b.size/2 || len(b.turn) > 0 }
