package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/bench/internal/host"
)

// valueLen is the length of all values.
const valueLen = 100

type workload struct {
	duration, afterKill time.Duration
	connections, keys   int
}

// roundResult holds the results of one system in one round.
type roundResult struct {
	System string
	Round  int
	Reads  loadResult
	Writes loadResult
	Cas    loadResult      // All clients on one key
	Apart  loadResult      // Compare-and-swap with one key per client
	Kill   *failoverResult `json:",omitempty"`
}

// loadResult is the result of one closed-loop phase. Times are in microseconds.
type loadResult struct {
	PerSecond           float64
	Won                 int
	P50, P99            float64
	ServerCPU, Generate float64 // CPU time per operation of the servers and the load generator
	Lost                int     `json:",omitempty"` // Compare-and-swap conflicts
	Failed              int     `json:",omitempty"`
	Error               string  `json:",omitempty"` // The first error
}

// measureSystem starts a system, runs all phases and stops it.
func (s settings) measureSystem(ctx context.Context, c systemSpec, dir string, round int) (m roundResult, err error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return m, fmt.Errorf("create a data directory: %w", err)
	}
	m.System = c.name
	cl, err := c.start(ctx, c.program, dir, s)
	if cl != nil {
		defer func() { err = errors.Join(err, cl.processes().Stop()) }()
	}
	if err != nil {
		return m, err
	}
	p := s.workload
	clients, err := p.connectClients(ctx, cl, p.connections, func(int) bool { return true })
	if err != nil {
		return m, err
	}
	defer closeAll(clients)
	if err := p.preloadKeys(clients); err != nil {
		return m, err
	}
	for _, phase := range []struct {
		result *loadResult
		op     opFunc
	}{
		{&m.Reads, func(c client, _ int, r *rand.Rand, _ []byte) (bool, error) { return true, c.get(p.randomKey(r)) }},
		{&m.Writes, func(c client, _ int, r *rand.Rand, v []byte) (bool, error) { return true, c.put(p.randomKey(r), v) }},
		{&m.Cas, func(c client, _ int, _ *rand.Rand, v []byte) (bool, error) { return c.compareAndSwap(keyName(0), v) }},
		{&m.Apart, func(c client, clientID int, _ *rand.Rand, v []byte) (bool, error) {
			return c.compareAndSwap(keyName(clientID%p.keys), v)
		}},
	} {
		// Warm up connections, caches and the scheduler.
		if _, err := p.runPhase(ctx, clients, cl.processes(), phase.op, p.duration/5); err != nil {
			return m, err
		}
		if *phase.result, err = p.runPhase(ctx, clients, cl.processes(), phase.op, p.duration); err != nil {
			return m, err
		}
	}
	if p.afterKill > 0 {
		m.Kill, err = p.measureFailover(ctx, cl, round)
	}
	return m, err
}

// connectClients connects n clients round-robin to the allowed nodes.
func (p workload) connectClients(ctx context.Context, cl cluster, n int, allowed func(node int) bool) (out []client, err error) {
	for node := 0; len(out) < n; node = (node + 1) % numNodes {
		if !allowed(node) {
			continue
		}
		c, err := cl.connect(ctx, node)
		if err != nil {
			closeAll(out)
			return nil, fmt.Errorf("connect to node %d: %w", node+1, err)
		}
		out = append(out, c)
	}
	return out, nil
}

func closeAll(clients []client) {
	for _, c := range clients {
		c.close()
	}
}

func keyName(i int) string { return fmt.Sprintf("key-%06d", i) }

func (p workload) randomKey(r *rand.Rand) string { return keyName(r.IntN(p.keys)) }

// randomizeValue fills buf with random characters, to limit the benefit of compression.
func randomizeValue(r *rand.Rand, buf []byte) {
	const letters = "abcdefghijklmnopqrstuvwxyz012345"
	for i := range buf {
		buf[i] = letters[r.Uint32()%32]
	}
}

// preloadKeys writes every key once.
func (p workload) preloadKeys(clients []client) error {
	var next atomic.Int64
	errs := make([]error, len(clients))
	var wg sync.WaitGroup
	for clientID, c := range clients {
		wg.Go(func() {
			r, v := rand.New(rand.NewPCG(uint64(clientID), 1)), make([]byte, valueLen)
			for errs[clientID] == nil {
				i := int(next.Add(1)) - 1
				if i >= p.keys {
					return
				}
				randomizeValue(r, v)
				errs[clientID] = c.put(keyName(i), v)
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	return nil
}

// opFunc runs one operation for a client. Only operations that return won count toward throughput.
type opFunc func(c client, clientID int, r *rand.Rand, v []byte) (won bool, err error)

type clientStats struct {
	latencies    []time.Duration
	lost, failed int
	err          error
}

// runPhase runs all clients in closed loops for d. It counts failed operations in the result, and
// returns an error if ctx is canceled or the CPU time cannot be read.
func (p workload) runPhase(ctx context.Context, clients []client, servers *host.Group, op opFunc, d time.Duration) (out loadResult, err error) {
	stats := make([]clientStats, len(clients))
	before, err := servers.CPUTime()
	if err != nil {
		return out, fmt.Errorf("%w\n%s", err, servers.LogTails())
	}
	selfBefore, err := host.SelfCPUTime()
	if err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	start := time.Now()
	var wg sync.WaitGroup
	for clientID, c := range clients {
		wg.Go(func() { stats[clientID].runClosedLoop(ctx, c, clientID, op) })
	}
	wg.Wait()
	elapsed := time.Since(start)
	after, err := servers.CPUTime()
	if err != nil {
		return out, fmt.Errorf("%w\n%s", err, servers.LogTails())
	}
	selfAfter, err := host.SelfCPUTime()
	if err != nil {
		return out, err
	}
	if err := context.Cause(ctx); !errors.Is(err, context.DeadlineExceeded) {
		return out, fmt.Errorf("stopped: %w", err)
	}
	var latencies []time.Duration
	for _, t := range stats {
		latencies = append(latencies, t.latencies...)
		out.Lost += t.lost
		out.Failed += t.failed
		if t.err != nil && out.Error == "" {
			out.Error = t.err.Error()
		}
	}
	slices.Sort(latencies)
	n := float64(max(len(latencies), 1))
	out.Won = len(latencies)
	out.PerSecond = float64(len(latencies)) / elapsed.Seconds()
	out.P50, out.P99 = toMicros(quantile(latencies, 0.5)), toMicros(quantile(latencies, 0.99))
	out.ServerCPU, out.Generate = toMicros(after-before)/n, toMicros(selfAfter-selfBefore)/n
	return out, nil
}

func (t *clientStats) runClosedLoop(ctx context.Context, c client, clientID int, op opFunc) {
	r, v := rand.New(rand.NewPCG(uint64(clientID), rand.Uint64())), make([]byte, valueLen)
	for ctx.Err() == nil {
		randomizeValue(r, v)
		start := time.Now()
		won, err := op(c, clientID, r, v)
		switch {
		case err != nil:
			t.failed++
			if t.err == nil {
				t.err = err
			}
		case won:
			t.latencies = append(t.latencies, time.Since(start))
		default:
			t.lost++
		}
	}
}

func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(int(float64(len(sorted))*q), len(sorted)-1)]
}

func toMicros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
