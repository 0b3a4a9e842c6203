package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// Comparison puts servers under the same load, one after the other, round after
// round, so that what disturbs the machine disturbs all of them.
type Comparison struct {
	Baseline   ServerSpec
	Candidates []ServerSpec
	Scenarios  []Scenario
	Rounds     int
	// Workload is what the scenarios do not say: values, keys, duration, warm-up.
	Workload Workload
	// Dir is where the servers' data directories are made; empty: the system's
	// directory for temporary files.
	Dir string
	// ProfileDir, if not empty, gets a MaxCPU profile of each run of a contestant
	// that serves them.
	ProfileDir string
	// Log hears what is going on, a line at a time.
	Log func(string)
}

// EnableTLS has clients talk by TLS, to all servers. A request may then cost 1.3 times as much as
// memcached's.
func (c *Comparison) EnableTLS() {
	c.Baseline.TLS = true
	for i := range c.Candidates {
		c.Candidates[i].TLS = true
	}
	for i := range c.Scenarios {
		c.Scenarios[i].Targets = map[string]Target{"memory": {MinThroughput: 1 / 1.3}}
	}
}

// Measurement is one server under one scenario in one round.
type Measurement struct {
	Round      int     `json:"round"`
	Scenario   string  `json:"scenario"`
	Server     string  `json:"server"`
	Version    string  `json:"version"`
	Operations int64   `json:"operations"`
	Throughput float64 `json:"operations_per_second"`
	P50        float64 `json:"p50_us"`
	P99        float64 `json:"p99_us"`
	ServerCPU  float64 `json:"server_cpu_us_per_operation"`
	ClientCPU  float64 `json:"client_cpu_us_per_operation"`
}

// Run compares, and fails at the first request that a server does not answer as
// it should: ratios of anything else would mislead.
func (c *Comparison) Run(ctx context.Context) (*ComparisonResult, error) {
	if c.Rounds < 1 || len(c.Scenarios) == 0 || len(c.Candidates) == 0 {
		return nil, errors.New("compare: at least one round, scenario and server are required")
	}
	r := &ComparisonResult{Rounds: c.Rounds, Seconds: c.Workload.Duration.Seconds(), Baseline: c.Baseline.Name}
	for _, s := range c.Scenarios {
		c.log("%s", s.describe())
		for round := 1; round <= c.Rounds; round++ {
			order := append([]ServerSpec{c.Baseline}, c.Candidates...)
			if round%2 == 0 {
				slices.Reverse(order)
			}
			for _, who := range order {
				m, err := c.cell(ctx, s, who, round)
				if err != nil {
					return nil, fmt.Errorf("compare: %s, %s, round %d: %w", s.Name, who.Name, round, err)
				}
				r.Measurements = append(r.Measurements, *m)
				c.log("  round %d of %d  %-10s %11s/s  p50 %7.0f µs  p99 %7.0f µs  CPU %6.2f µs each",
					round, c.Rounds, who.Name, thousands(m.Throughput), m.P50, m.P99, m.ServerCPU)
			}
		}
	}
	r.judge(c)
	return r, nil
}

func (c *Comparison) log(format string, args ...any) {
	if c.Log != nil {
		c.Log(fmt.Sprintf(format, args...))
	}
}

// cell starts a server, loads it and stops it.
func (c *Comparison) cell(ctx context.Context, s Scenario, who ServerSpec, round int) (_ *Measurement, err error) {
	srv, err := startServer(ctx, who, c.Dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, srv.stop()) }()

	l := c.Workload
	l.Endpoints, l.TLS = []string{srv.Listen}, srv.tls
	l.Connections, l.Pipeline, l.ReadPercent, l.Preload, l.Timeout = s.Connections, s.Pipeline, s.ReadPercent, true, noLonger
	if err := l.Validate(); err != nil {
		return nil, err
	}
	profile := c.profile(ctx, who, srv, fmt.Sprintf("%s-%s-%d.pprof", s.Name, who.Name, round))
	report, used, err := loadServer(ctx, &l, srv, profile)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if dead := srv.alive(); err != nil || dead != nil {
		return nil, errors.Join(err, dead)
	}
	if report.Failed() {
		return nil, fmt.Errorf("%d operations, %d wrong values, %d errors: %v; server output: %s",
			report.Operations, report.WrongValues, report.Errors, report.ErrorsByText, &srv.output)
	}
	return &Measurement{
		Round: round, Scenario: s.Name, Server: who.Name, Version: srv.version,
		Operations: report.Operations, Throughput: report.Throughput,
		P50: report.Latency["all"].P50, P99: report.Latency["all"].P99,
		ServerCPU: micros(used.Nanoseconds()) / float64(report.Responses), ClientCPU: report.ClientCPUMicros,
	}, nil
}

// loadServer preloads, warms up and measures, and returns what MaxCPU time the
// server used in the last part.
func loadServer(ctx context.Context, l *Workload, srv *server, profile func() error) (*Report, time.Duration, error) {
	r, err := open(ctx, l)
	if err != nil {
		return nil, 0, err
	}
	defer r.close()
	if err := r.preload(ctx); err != nil {
		return nil, 0, err
	}
	if warm := l.WarmUp; warm > 0 {
		measured := l.Duration
		l.Duration, l.WarmUp = warm, 0
		if _, err := r.measure(ctx); err != nil {
			return nil, 0, err
		}
		l.Duration = measured
	}
	before, err := srv.cpu()
	if err != nil {
		return nil, 0, err
	}
	profiled := make(chan error, 1)
	go func() { profiled <- profile() }()
	report, err := r.measure(ctx)
	after, cpuErr := srv.cpu()
	return report, after - before, errors.Join(err, cpuErr, <-profiled)
}

// profile returns a function that fetches a MaxCPU profile over the measurement.
func (c *Comparison) profile(ctx context.Context, who ServerSpec, srv *server, name string) func() error {
	if c.ProfileDir == "" || !who.ServesProfiles {
		return func() error { return nil }
	}
	seconds := max(1, int(c.Workload.Duration/time.Second))
	url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%d", srv.HTTP, seconds)
	return func() error {
		ctx, cancel := context.WithTimeout(ctx, time.Duration(seconds)*time.Second+startLimit)
		defer cancel()
		if err := fetch(ctx, url, filepath.Join(c.ProfileDir, name)); err != nil {
			return fmt.Errorf("profile: %w", err)
		}
		return nil
	}
}

// fetch writes what is at url to a file.
func fetch(ctx context.Context, url, path string) (err error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	q.Close = true
	reply, err := http.DefaultClient.Do(q)
	if err != nil {
		return err
	}
	defer func() { _ = reply.Body.Close() }()
	if reply.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, reply.Status)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, reply.Body)
	return errors.Join(err, f.Close())
}
