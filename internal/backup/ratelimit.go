package backup

import (
	"io"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// This file lets an operator limit the bandwidth of a backup. Source reads all responses of the nodes
// through one RateLimiter.

// RateLimiter limits the combined bytes per second of several readers. A nil RateLimiter has no limit.
type RateLimiter struct {
	Rate int64 // bytes per second; 0 means no limit

	once   sync.Once
	tokens *rate.Limiter
}

// Wait blocks until n more bytes may be read.
func (l *RateLimiter) Wait(n int) {
	if l == nil || l.Rate <= 0 {
		return
	}
	burst := int(min(max(1, l.Rate/10), 1<<30)) // 100 ms, so that readers make up for oversleeping
	l.once.Do(func() { l.tokens = rate.NewLimiter(rate.Limit(l.Rate), burst) })
	for ; n > 0; n -= burst { // a reservation cannot exceed the burst
		// Short delays accumulate, so that small records do not cost one sleep each.
		if delay := l.tokens.ReserveN(time.Now(), min(n, burst)).Delay(); delay > 10*time.Millisecond {
			time.Sleep(delay)
		}
	}
}

// throttledReader throttles a reader, and resets the idle timer on each read. That timer cancels the request
// if the node sends nothing for IdleTimeout. It does not run during a wait for the limiter. A limited read
// returns at most 64 KiB, so that the readers take short turns.
type throttledReader struct {
	r       io.Reader
	limiter *RateLimiter
	idle    *time.Timer
}

func (p *throttledReader) Read(b []byte) (int, error) {
	if p.limiter != nil && len(b) > 64<<10 {
		b = b[:64<<10]
	}
	n, err := p.r.Read(b)
	p.idle.Stop()
	p.limiter.Wait(n)
	p.idle.Reset(IdleTimeout)
	return n, err
}
