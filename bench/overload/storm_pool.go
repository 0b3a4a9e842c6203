package main

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	stormKeys     = 20_000
	stormAttempts = 3
	// arrivalInterval is how often the requests that are due start.
	arrivalInterval = 2 * time.Millisecond
)

var stormValue = strings.Repeat("0123456789", 100)

// stormPool is a connection pool without a limit. It speaks the Redis protocol itself, because the
// handshake of a library would take the CPU time that the servers need.
//
// The pool generates the load of a storm, which is a period in which requests arrive faster than the servers
// can serve them (storm.go).
type stormPool struct {
	addrs    []string
	isPooled bool // Otherwise each attempt opens a connection

	successes  atomic.Int64
	rejections atomic.Int64
	timeouts   atomic.Int64 // On open connections; includes all other I/O errors

	mu   sync.Mutex
	idle []*stormConn // The most recently used one is last
	// lastFailure is the latest start of a request's attempt that has failed.
	// The benchmark reports the time from the end of the storm to lastFailure as the recovery time.
	lastFailure time.Time
}

type stormConn struct {
	net.Conn
	replies *bufio.Reader
}

func (p *stormPool) take() (*stormConn, error) {
	p.mu.Lock()
	if last := len(p.idle) - 1; last >= 0 {
		defer p.mu.Unlock()
		c := p.idle[last]
		p.idle = p.idle[:last]
		return c, nil
	}
	p.mu.Unlock()
	conn, err := net.DialTimeout("tcp", p.addrs[rand.IntN(len(p.addrs))], clientTimeout)
	if err != nil {
		return nil, err
	}
	return &stormConn{conn, bufio.NewReaderSize(conn, 256)}, nil
}

func (p *stormPool) release(c *stormConn) {
	if !p.isPooled {
		_ = c.Close()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, c)
}

// close closes the idle connections. No attempt may be running.
func (p *stormPool) close() {
	for _, c := range p.idle {
		_ = c.Close()
	}
}

// attempt sends one request, and reports whether it succeeded within the timeout.
func (p *stormPool) attempt() bool {
	deadline := time.Now().Add(clientTimeout)
	c, err := p.take()
	if err != nil {
		return false
	}
	isRejected, err := c.setRandomKey(deadline)
	if err != nil {
		p.timeouts.Add(1)
		_ = c.Close()
		return false
	}
	p.release(c)
	if isRejected {
		p.rejections.Add(1)
		return false
	}
	p.successes.Add(1)
	return true
}

// setRandomKey sends a set, and reads the reply.
func (c *stormConn) setRandomKey(deadline time.Time) (isRejected bool, err error) {
	if err := c.SetDeadline(deadline); err != nil {
		return false, err
	}
	const set = "*5\r\n$3\r\nSET\r\n$6\r\nk%05d\r\n$%d\r\n%s\r\n$2\r\nEX\r\n$3\r\n600\r\n"
	_, err = fmt.Fprintf(c, set, rand.IntN(stormKeys), len(stormValue), stormValue)
	if err != nil {
		return false, err
	}
	line, err := c.replies.ReadString('\n')
	if err != nil {
		return false, err
	}
	return line[0] == '-', nil
}

// measureClosedLoop returns the successes per second of clients that each keep one request in flight.
func (p *stormPool) measureClosedLoop(d time.Duration) float64 {
	var clients sync.WaitGroup
	start := time.Now()
	for range minConns {
		clients.Go(func() {
			for time.Since(start) < d {
				p.attempt()
			}
		})
	}
	clients.Wait()
	return float64(p.successes.Swap(0)) / time.Since(start).Seconds()
}

// offer starts requests at a fixed rate, and returns the successes of each second. The last requests
// are still running when it returns.
func (p *stormPool) offer(ctx context.Context, requests *sync.WaitGroup, rate float64, seconds int) (successes []float64) {
	start := time.Now()
	sent := 0
	for len(successes) < seconds && ctx.Err() == nil {
		elapsed := time.Since(start).Seconds()
		for ; sent < int(elapsed*rate); sent++ {
			requests.Go(p.request)
		}
		if elapsed >= float64(len(successes)+1) {
			successes = append(successes, float64(p.successes.Swap(0)))
		}
		time.Sleep(arrivalInterval)
	}
	return successes
}

func (p *stormPool) request() {
	for range stormAttempts {
		start := time.Now()
		if p.attempt() {
			return
		}
		p.recordFailure(start)
	}
}

func (p *stormPool) recordFailure(start time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if start.After(p.lastFailure) {
		p.lastFailure = start
	}
}
