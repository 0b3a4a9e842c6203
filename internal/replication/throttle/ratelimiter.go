package throttle

import (
	"context"
	"sync"
	"time"

	"unkai/internal/base/wait"
)

// ratePollInterval is how often a waiting caller checks whether the rate has changed.
// A wait that was computed at a low rate would otherwise last long after an increase.
const ratePollInterval = 100 * time.Millisecond

// RateLimiter limits the combined bytes per second of several goroutines, in arrival order. Unlike
// golang.org/x/time/rate, it applies a new rate to callers that are already waiting. The zero value
// is ready to use.
type RateLimiter struct {
	mu sync.Mutex
	// Both count bytes since the start. A caller proceeds when released reaches its queue position.
	queued, released float64
	updatedAt        time.Time
}

// Wait blocks until the rate allows bytes more. The rate function returns bytes per second, or 0 for
// no limit. Wait returns early if rate fails or the context ends.
func (l *RateLimiter) Wait(ctx context.Context, bytes int, rate func() (int64, error)) error {
	return l.waitInQueue(ctx, bytes, time.Nanosecond, rate)
}

// waitInQueue implements Wait. If it has to sleep, it sleeps for at least minSleep.
func (l *RateLimiter) waitInQueue(
	ctx context.Context, bytes int, minSleep time.Duration, rate func() (int64, error),
) error {
	limit, err := rate()
	if err != nil {
		return err
	}
	position, released := l.advance(limit, bytes)
	for released < position {
		seconds := min((position-released)/float64(limit), ratePollInterval.Seconds())
		delay := time.Duration(seconds * float64(time.Second))
		if err := wait.Sleep(ctx, max(delay, minSleep)); err != nil {
			return err
		}
		if limit, err = rate(); err != nil {
			return err
		}
		_, released = l.advance(limit, 0)
	}
	return nil
}

// Refund returns bytes that were queued but not sent, so that later callers do not wait for them.
func (l *RateLimiter) Refund(bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.released = min(l.queued, l.released+float64(bytes))
}

// advance releases the bytes that limit has allowed since the last call, and then queues bytes more.
// It returns the new totals.
func (l *RateLimiter) advance(limit int64, bytes int) (queued, released float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.released = min(l.queued, l.released+now.Sub(l.updatedAt).Seconds()*float64(limit))
	l.queued += float64(bytes)
	if limit == 0 {
		l.released = l.queued
	}
	l.updatedAt = now
	return l.queued, l.released
}
