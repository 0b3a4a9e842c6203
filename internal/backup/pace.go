package backup

import (
	"io"
	"sync"
	"time"
)

// RateLimiter limits the combined bytes per second of several readers. A nil Pace has no limit.
type RateLimiter struct {
	Rate int64

	mu   sync.Mutex
	next time.Time // when the bytes read so far are paid for
}

// slack is how much oversleeping is made up for.
const slack = 100 * time.Millisecond

// Wait waits until n more bytes may be read.
func (p *RateLimiter) Wait(n int) {
	if p == nil || p.Rate <= 0 {
		return
	}
	p.mu.Lock()
	now := time.Now()
	if least := now.Add(-slack); p.next.Before(least) {
		p.next = least
	}
	p.next = p.next.Add(time.Duration(float64(n) / float64(p.Rate) * float64(time.Second)))
	rest := p.next.Sub(now)
	p.mu.Unlock()
	if rest > slack/10 {
		time.Sleep(rest)
	}
}

// paced throttles a reader, and resets the idle timer on each read.
type paced struct {
	r    io.Reader
	pace *RateLimiter
	idle *time.Timer
}

func (p *paced) Read(b []byte) (int, error) {
	if p.pace != nil && len(b) > 64<<10 {
		b = b[:64<<10]
	}
	n, err := p.r.Read(b)
	p.pace.Wait(n)
	p.idle.Reset(silence)
	return n, err
}
