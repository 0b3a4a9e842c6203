package load

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// Arrivals is an open-loop load: requests arrive at a fixed rate, whether or not earlier ones have ended.
type Arrivals struct {
	Rate     float64 // Per second
	Duration time.Duration
	Retries  int // After an error
	Next     func() Request
}

// Outcome is the result of one arrival.
type Outcome struct {
	At       time.Duration // Since the load began
	Latency  time.Duration // Including retries
	Timeouts int           // Among the attempts
	Err      error
}

// ErrNoConnection means that all clients of a pool were busy.
var ErrNoConnection = errors.New("all connections are busy")

// Pool holds the idle clients of one application server. It reuses the most recent one, as the pools
// of libraries do.
type Pool struct {
	mu     sync.Mutex
	idle   []Client
	failed []Client // They have probably lost their connections, so they are used last
}

// Put adds an idle client.
func (p *Pool) Put(c Client) { p.release(c, nil) }

func (p *Pool) release(c Client, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.idle = append(p.idle, c)
	} else {
		p.failed = append(p.failed, c)
	}
}

func (p *Pool) take() (c Client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	from := &p.idle
	if len(p.idle) == 0 {
		from = &p.failed
	}
	if last := len(*from) - 1; last >= 0 {
		c = (*from)[last]
		*from = (*from)[:last]
	}
	return c
}

// Start sends the requests to the pools in turn, and returns after the last arrival. The function that
// it returns waits for the outcomes.
func (a Arrivals) Start(ctx context.Context, pools []*Pool) (await func() []Outcome) {
	outcomes := make([]Outcome, int(a.Rate*a.Duration.Seconds()))
	var running sync.WaitGroup
	start := time.Now()
	for i := range outcomes {
		out, pool := &outcomes[i], pools[i%len(pools)]
		out.At = time.Duration(float64(i) / a.Rate * float64(time.Second))
		out.Err = ctx.Err()
		if out.Err != nil {
			continue
		}
		time.Sleep(out.At - time.Since(start))
		c := pool.take()
		if c == nil {
			out.Err = ErrNoConnection
			continue
		}
		running.Go(func() {
			defer func() { pool.release(c, out.Err) }()
			var buf []byte
			request := a.Next()
			for range a.Retries + 1 {
				out.Err = c.Send(ctx, request, &buf)
				// A conflict is a valid response: the condition of a write did not hold.
				if out.Err == nil || errors.Is(out.Err, ErrConflict) {
					out.Err = nil
					break
				}
				if err, ok := errors.AsType[net.Error](out.Err); ok && err.Timeout() {
					out.Timeouts++
				}
			}
			out.Latency = time.Since(start) - out.At
		})
	}
	return func() []Outcome {
		running.Wait()
		return outcomes
	}
}
