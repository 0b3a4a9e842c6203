package bucketrpc

import (
	"context"
	"sync"
	"time"
)

// throttleLooks is how often who waits looks whether the throttle has changed.
const throttleLooks = 100 * time.Millisecond

// RateLimiter keeps what several goroutines send together below a throttle that may
// change at any time. They go one after the other, as they came. The zero value is ready.
type RateLimiter struct {
	mu           sync.Mutex
	asked, spent float64 // bytes: of all who came, and as many as were within the throttle
	at           time.Time
}

// Wait waits until so many bytes more have been within the throttle that rate
// gives: bytes in a second, 0 for any number. It ends when rate or ctx do.
func (p *RateLimiter) Wait(ctx context.Context, bytes int, rate func() (int64, error)) error {
	var mine float64
	for first := true; ; first = false {
		limit, err := rate()
		if err != nil {
			return err
		}
		if first {
			mine = p.queue(bytes, limit)
		}
		left := p.left(mine, limit)
		if left <= 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(min(left, throttleLooks)):
		}
	}
}

// Refund tells that bytes were not sent after all: nobody need wait for them.
func (p *RateLimiter) Refund(bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spent = min(p.asked, p.spent+float64(bytes))
}

// queue adds bytes, and gives the place of who brings them.
func (p *RateLimiter) queue(bytes int, limit int64) float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spend(limit)
	p.asked += float64(bytes)
	return p.asked
}

// left is how long it takes until a place is reached.
func (p *RateLimiter) left(place float64, limit int64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spend(limit)
	if place <= p.spent {
		return 0
	}
	return max(1, time.Duration((place-p.spent)/float64(limit)*float64(time.Second)))
}

// spend takes off what the time since it was called last allows for.
func (p *RateLimiter) spend(limit int64) {
	now := time.Now()
	if limit == 0 {
		p.spent = p.asked
	} else {
		p.spent = min(p.asked, p.spent+now.Sub(p.at).Seconds()*float64(limit))
	}
	p.at = now
}
