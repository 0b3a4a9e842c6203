package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/host"
)

const (
	connections = 64
	fillDepth   = 4 // Pipelined sets per connection during a fill
)

// nextRequests appends a connection's next pipeline to dst. It appends nothing when the load ends.
// All connections call it concurrently.
type nextRequests func(dst []request) []request

// runLoad runs closed loops on connections that are spread over the server's nodes.
func (s *server) runLoad(ctx context.Context, next nextRequests) (total tally, err error) {
	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	for i := range connections {
		g.Go(func() error {
			c, err := dial(ctx, s.addrs[i%len(s.addrs)], s.protocol)
			if err != nil {
				return err
			}
			defer func() { _ = c.Close() }()
			var t tally
			for requests := next(nil); len(requests) > 0 && ctx.Err() == nil; requests = next(requests[:0]) {
				if err := c.pipeline(requests, &t); err != nil {
					return err
				}
			}
			mu.Lock()
			defer mu.Unlock()
			total.add(t)
			return ctx.Err()
		})
	}
	err = g.Wait()
	return total, err
}

// phase is the result of one load, which may run in several turns.
type phase struct {
	Name string
	tally
	PerSecond float64
	CPUMicros float64 // The server's CPU time per request
	// Written and Stored are the bytes written per byte of a request's value: by system calls, and
	// to the device.
	Written, Stored float64

	elapsed time.Duration
	used    host.Usage
}

// addTurn adds the responses, the duration and the server's usage of one turn.
func (p *phase) addTurn(responses tally, elapsed time.Duration, used host.Usage) {
	p.add(responses)
	p.elapsed += elapsed
	p.used.CPU, p.used.Written, p.used.Stored = p.used.CPU+used.CPU, p.used.Written+used.Written, p.used.Stored+used.Stored
	n := float64(max(p.Succeeded+p.Missing+p.Rejected, 1))
	p.PerSecond, p.CPUMicros = float64(p.Succeeded)/p.elapsed.Seconds(), float64(p.used.CPU.Microseconds())/n
	p.Written, p.Stored = float64(p.used.Written)/n/valueLen, float64(p.used.Stored)/n/valueLen
}

// measureTurn runs a load and adds it to p. The server's usage includes the background work that
// follows the load.
func (s *server) measureTurn(ctx context.Context, p *phase, next nextRequests) error {
	var responses tally
	var elapsed time.Duration
	used, err := s.measureUsage(func() (err error) {
		start := time.Now()
		if responses, err = s.runLoad(ctx, next); err != nil {
			return err
		}
		elapsed = time.Since(start)
		return s.waitUntilIdle(ctx)
	})
	if err != nil {
		return fmt.Errorf("%s, %s: %w", s.name, p.Name, err)
	}
	var turn phase
	turn.addTurn(responses, elapsed, used)
	logProgress("%s, %s: %.0f per second, %.1f µs of CPU each", s.name, p.Name, turn.PerSecond, turn.CPUMicros)
	p.addTurn(responses, elapsed, used)
	return s.checkResponses(p)
}

// checkResponses returns an error if a server that does not evict has lost or rejected a key.
func (s *server) checkResponses(p *phase) error {
	if s.evicts || p.Missing+p.Rejected == 0 {
		return nil
	}
	return fmt.Errorf("%s, %s: %d keys are missing and %d requests were rejected %s", s.name, p.Name, p.Missing, p.Rejected, p.FirstRejection)
}

// resetPageCache removes the server's files from the page cache, and then sends gets for d. They load
// the store's indexes but few values. Later loads therefore read values from the device, however much
// memory the machine has.
func (s *server) resetPageCache(ctx context.Context, d time.Duration, pickKey func() int) error {
	if err := host.DropPageCache(s.Dir); err != nil {
		return err
	}
	return s.measureTurn(ctx, &phase{Name: "warm-up"}, randomRequests(d, 0, pickKey))
}

// fillKeys sets each key in [from, to) once. ttlOf returns a key's TTL in seconds.
func fillKeys(from, to int, ttlOf func(key int) int) nextRequests {
	const reportEvery = 1_000_000
	var claimed atomic.Int64
	start := time.Now()
	return func(dst []request) []request {
		first := from + int(claimed.Add(fillDepth)) - fillDepth
		for key := first; key < min(first+fillDepth, to); key++ {
			dst = append(dst, request{key: key, isSet: true, ttl: ttlOf(key)})
			if key > from && key%reportEvery == 0 {
				left := time.Duration(float64(time.Since(start)) * float64(to-key) / float64(key-from))
				logProgress("filled %d of %d keys; about %v left", key, to, left.Round(time.Second))
			}
		}
		return dst
	}
}

func noTTL(int) int { return 0 }

// randomRequests sends one request at a time on each connection for d. The share setShare are sets.
func randomRequests(d time.Duration, setShare float64, pickKey func() int) nextRequests {
	end := time.Now().Add(d)
	return func(dst []request) []request {
		if time.Now().After(end) {
			return dst
		}
		return append(dst, request{key: pickKey(), isSet: rand.Float64() < setShare})
	}
}
