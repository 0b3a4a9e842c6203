package system

import (
	"context"
	"fmt"
	"time"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/load"
	"unkai/internal/base/child"
	"unkai/internal/base/wait"
)

// Result is the outcome of one load on one server.
type Result struct {
	load.Tally
	Elapsed   time.Duration
	P50, P99  time.Duration
	ClientCPU time.Duration
	Used      Usage
}

// PerSecond returns the rate of successful requests.
func (r Result) PerSecond() float64 { return float64(r.Succeeded) / r.Elapsed.Seconds() }

// PerRequest divides total by the number of requests, not counting conflicts and errors.
func (r Result) PerRequest(total int64) float64 {
	return float64(total) / float64(max(r.Succeeded+r.Missing, 1))
}

// CPUMicros returns the servers' CPU time per request.
func (r Result) CPUMicros() float64 { return r.PerRequest(r.Used.CPU.Microseconds()) }

// NodeCPUMicros returns the data nodes' CPU time per request.
func (r Result) NodeCPUMicros() float64 { return r.PerRequest(r.Used.NodeCPU.Microseconds()) }

// Sum adds up the counts, durations and resource use of several results. It omits latencies.
func Sum(results []Result) (total Result) {
	for _, r := range results {
		total.Add(r.Tally)
		total.Elapsed += r.Elapsed
		total.Used.add(r.Used, 1)
	}
	return total
}

// Run runs w on conns clients for d, or until w ends if d is 0. A failed request is counted in the result,
// and is not an error.
func (s *Server) Run(ctx context.Context, conns int, w load.Workload, d time.Duration) (r Result, err error) {
	clients, err := s.Connect(ctx, conns)
	if err != nil {
		return r, err
	}
	var latencies []time.Duration
	r.Used, err = s.measureUsage(func() error {
		start, cpu := time.Now(), child.SelfCPUTime()
		r.Tally, latencies = load.Run(ctx, clients, w, d)
		r.Elapsed, r.ClientCPU = time.Since(start), child.SelfCPUTime()-cpu
		return ctx.Err()
	})
	r.P50, r.P99 = aggregate.Quantile(latencies, 0.5), aggregate.Quantile(latencies, 0.99)
	return r, err
}

// Measure is like Run, but fails if a request fails or a key is missing. With Kind.Evicts, it fails only if
// no request succeeds. It then waits for background work such as compactions, and adds their cost to the
// result.
func (s *Server) Measure(ctx context.Context, conns int, w load.Workload, d time.Duration) (Result, error) {
	r, err := s.MeasureSteady(ctx, conns, w, d)
	if err != nil {
		return r, err
	}
	background, err := s.WaitUntilIdle(ctx)
	r.Used.add(background, 1)
	return r, err
}

// MeasureSteady is Measure without the background work that follows. In a steady state, the run inherits as
// much background work from earlier requests as it leaves unfinished.
func (s *Server) MeasureSteady(ctx context.Context, conns int, w load.Workload, d time.Duration) (Result, error) {
	r, err := s.Run(ctx, conns, w, d)
	if err == nil && r.Missing+r.Rejected > 0 && (!s.Kind.Evicts || r.Succeeded == 0) {
		err = s.appendLogs(fmt.Errorf("%d keys are missing and %d requests failed %s", r.Missing, r.Rejected, r.FirstRejection))
	}
	if err != nil {
		return r, fmt.Errorf("%s: %w", s.Name, err)
	}
	return r, nil
}

// IdleCores is the CPU use below which a process counts as idle.
const IdleCores = 0.05

// WaitUntilIdle waits until the processes together use less than IdleCores per node for a second, and
// returns what they used before that. It fails after 15 minutes.
func (s *Server) WaitUntilIdle(ctx context.Context) (total Usage, err error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	for {
		used, err := s.MeasureIdle(ctx, time.Second)
		if err != nil {
			return total, fmt.Errorf("wait until %s is idle: %w", s.Name, err)
		}
		if used.CPU.Seconds() < IdleCores*float64(s.Nodes) {
			return total, nil
		}
		total.add(used, 1)
	}
}

// MeasureIdle returns what the server uses during d without requests.
func (s *Server) MeasureIdle(ctx context.Context, d time.Duration) (Usage, error) {
	return s.measureUsage(func() error { return wait.Sleep(ctx, d) })
}
