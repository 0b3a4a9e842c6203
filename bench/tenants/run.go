package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/bench/internal/wire"
	"unkai/internal/base/child"
	"unkai/internal/base/wait"
	"unkai/internal/test/procfs"
)

const (
	// requestTimeout is how long a client waits for a reply.
	requestTimeout = 10 * time.Second
	// quietClients is the size of the quiet tenant's connection pool.
	quietClients = 400
)

// quietTenant starts its sequence of requests at a fixed rate, whether or not the earlier ones have ended.
type quietTenant struct {
	rate     float64 // Per second
	requests []wire.Request
}

// noisyTenant has clients that each repeat a sequence of requests, and that ignore errors.
type noisyTenant struct {
	clients    int
	requests   []wire.Request
	pause      time.Duration // After each sequence
	headStart  int           // Sequences that end before the quiet tenant starts
	isRejected bool          // The load is meant to fail
}

// run prepares the cluster, and runs the quiet tenant for d beside the noisy one.
func (s scenario) run(ctx context.Context, server *system.Server, d time.Duration) (row, error) {
	r := row{Noise: s.name, Build: server.Name, needsNoise: s.noisy.clients > 0 && !s.noisy.isRejected}
	for _, prepare := range s.setup {
		if err := prepare(ctx, server); err != nil {
			return r, fmt.Errorf("set up: %w", err)
		}
	}
	runCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	awaitNoise := s.noisy.start(runCtx, server)

	node := server.Procs[0]
	start := time.Now()
	cpuBefore, beforeErr := node.CPUTime()
	r.Quiet, r.P99 = s.quiet.run(runCtx, server, d)
	cpuAfter, afterErr := node.CPUTime()
	r.Cores = (cpuAfter - cpuBefore).Seconds() / time.Since(start).Seconds()
	peakKiB, memoryErr := procfs.ReadField(node.Cmd.Process.Pid, "status", "VmHWM")
	r.PeakMemory = peakKiB << 10
	cancel()
	r.Noisy = awaitNoise()
	if node.HasExited() {
		return r, fmt.Errorf("the node has exited:\n%s", child.ReadLogTail(node.Cmd.Dir+".log"))
	}
	return r, errors.Join(beforeErr, afterErr, memoryErr, ctx.Err())
}

// tallyOf returns the tally of one sequence.
func tallyOf(err error) load.Tally {
	if err != nil {
		return load.Tally{Rejected: 1, FirstRejection: err.Error()}
	}
	return load.Tally{Succeeded: 1}
}

// start returns after the head start. The clients run until ctx ends, and await then returns their tally.
func (t noisyTenant) start(ctx context.Context, s *system.Server) (await func() load.Tally) {
	var mu sync.Mutex
	var total load.Tally
	var running, starting sync.WaitGroup
	for range t.clients {
		c := newClient(s, t.requests)
		starting.Add(1)
		hasStarted := sync.OnceFunc(starting.Done)
		running.Go(func() {
			defer hasStarted()
			for sent := 0; ; sent++ {
				if sent >= t.headStart/t.clients {
					hasStarted()
				}
				err := c.send(ctx)
				if ctx.Err() != nil {
					return
				}
				mu.Lock()
				total.Add(tallyOf(err))
				mu.Unlock()
				if wait.Sleep(ctx, t.pause) != nil {
					return
				}
			}
		})
	}
	starting.Wait()
	return func() load.Tally {
		running.Wait()
		return total
	}
}

// run returns the tally and the p99 latency of the sequences. The p99 includes those that failed.
func (t quietTenant) run(ctx context.Context, s *system.Server, d time.Duration) (total load.Tally, p99 time.Duration) {
	var pool load.Pool
	for range quietClients {
		c := newClient(s, t.requests)
		pool.Put(func(ctx context.Context, _ load.Request, _ string, _ []byte) ([]byte, error) {
			return nil, c.send(ctx)
		})
	}
	// The clients ignore this request. It has no value that package load would build or verify.
	next := func() load.Request { return load.Request{Op: load.Touch} }
	await := load.Arrivals{Rate: t.rate, Duration: d, Next: next}.Start(ctx, []*load.Pool{&pool})
	var latencies []time.Duration
	for _, outcome := range await() {
		total.Add(tallyOf(outcome.Err))
		latencies = append(latencies, outcome.Latency)
	}
	return total, aggregate.Quantile(latencies, 0.99)
}
