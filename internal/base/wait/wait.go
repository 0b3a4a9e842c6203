// Package wait waits for timers, wake-up signals and concurrent calls. It also keeps goroutines that wait for jobs.
package wait

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"time"
)

// Sleep pauses for d. It returns the context's error if the context ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Receive waits until c delivers a value or is closed. It returns false if timeout passes first.
func Receive(c <-chan struct{}, timeout time.Duration) bool {
	select {
	case <-c:
		return true
	case <-time.After(timeout):
		return false
	}
}

// Ticks yields once per interval until done is closed. Like time.Ticker, it drops the ticks that a
// slow loop misses.
func Ticks(done <-chan struct{}, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		t := time.NewTicker(interval)
		defer t.Stop()
		for {
			select {
			case <-done:
				return
			case now := <-t.C:
				if !yield(now) {
					return
				}
			}
		}
	}
}

// Backoff produces delays that double from Min to Max. It is not safe for concurrent use.
type Backoff struct {
	Min, Max time.Duration
	last     time.Duration
}

// Next returns the delay before the next retry.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.Min), b.Max)
	return b.last
}

// Reset makes the next delay Min again.
func (b *Backoff) Reset() { b.last = 0 }

// Signal wakes one goroutine that receives from it. Notifications that arrive while the goroutine
// is busy merge into one, so none is lost and no sender blocks.
type Signal chan struct{}

// NewSignal returns a Signal with no pending notification.
func NewSignal() Signal { return make(Signal, 1) }

// Notify wakes the receiver, now or at its next receive.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Wait blocks until a notification arrives or timer fires. It returns false if done is closed
// first. timer may be nil.
func (s Signal) Wait(done <-chan struct{}, timer <-chan time.Time) bool {
	select {
	case <-done:
		return false
	case <-s:
	case <-timer:
	}
	return true
}

// ForEach calls f concurrently for all items, and waits for the calls.
func ForEach[T any](items []T, f func(i int, item T)) {
	ForEachIndex(len(items), len(items), func(i int) { f(i, items[i]) })
}

// ForEachIndex calls f for 0 to n-1, and waits for the calls. Up to limit calls run concurrently.
// The limit must be positive unless n is 0.
func ForEachIndex(n, limit int, f func(i int)) {
	var workers sync.WaitGroup
	var started atomic.Int64
	for range min(n, limit) { // A goroutine for each call would have to grow its stack again
		workers.Go(func() {
			for i := started.Add(1) - 1; i < int64(n); i = started.Add(1) - 1 {
				f(int(i))
			}
		})
	}
	workers.Wait()
}
