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

	"unkai/internal/base/child"
)

// Comparison runs the same scenarios against several servers. Each comparison round measures every server once, so
// that noise on the machine affects all of them. The result gives each candidate's metrics as ratios to the
// baseline's in the same comparison round (ratio.go).
type Comparison struct {
	Baseline   ServerSpec
	Candidates []ServerSpec
	Scenarios  []Scenario
	Rounds     int
	// Workload supplies the settings that a Scenario lacks: values, keys, duration and warm-up.
	Workload Workload
	// Dir is the parent of the servers' data directories. The default is os.TempDir.
	Dir string
	// ProfileDir, if not empty, receives a CPU profile of each measurement of a server with
	// ServesProfiles.
	ProfileDir string
	// Log, if not nil, receives progress messages.
	Log func(string)
}

// EnableTLS enables TLS for all servers. It replaces the targets with one: the memory store may
// take 1.3 times as long per request as the baseline.
func (c *Comparison) EnableTLS() {
	c.Baseline.TLS = true
	for i := range c.Candidates {
		c.Candidates[i].TLS = true
	}
	for i := range c.Scenarios {
		c.Scenarios[i].Targets = map[string]Target{"memory": {MinThroughput: 1 / 1.3}}
	}
}

// Measurement is the result of one server in one scenario and comparison round.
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

// Run runs the comparison. It fails if a request of a preload or a measurement fails, because the ratios
// would be misleading. It ignores failed requests of the warm-up.
func (c *Comparison) Run(ctx context.Context) (*ComparisonResult, error) {
	if c.Rounds < 1 || len(c.Scenarios) == 0 || len(c.Candidates) == 0 {
		return nil, errors.New("compare: at least one round, scenario and server are required")
	}
	r := &ComparisonResult{Rounds: c.Rounds, Seconds: c.Workload.Duration.Seconds(), Baseline: c.Baseline.Name}
	for _, s := range c.Scenarios {
		c.logf("%s", s.summary())
		for round := 1; round <= c.Rounds; round++ {
			order := append([]ServerSpec{c.Baseline}, c.Candidates...)
			if round%2 == 0 {
				slices.Reverse(order)
			}
			for _, spec := range order {
				m, err := c.measureServer(ctx, s, spec, round)
				if err != nil {
					return nil, fmt.Errorf("compare: %s, %s, round %d: %w", s.Name, spec.Name, round, err)
				}
				r.Measurements = append(r.Measurements, *m)
				c.logf("  round %d of %d  %-10s %11s/s  p50 %7.0f µs  p99 %7.0f µs  CPU %6.2f µs each",
					round, c.Rounds, spec.Name, formatThousands(m.Throughput), m.P50, m.P99, m.ServerCPU)
			}
		}
	}
	r.computeRatios(c)
	return r, nil
}

func (c *Comparison) logf(format string, args ...any) {
	if c.Log != nil {
		c.Log(fmt.Sprintf(format, args...))
	}
}

// measureServer starts a server, runs one scenario against it and stops it.
func (c *Comparison) measureServer(
	ctx context.Context, s Scenario, spec ServerSpec, round int,
) (_ *Measurement, err error) {
	srv, err := startServer(ctx, spec, c.Dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, srv.stop()) }()

	l := c.Workload
	l.Endpoints = []string{srv.Listen}
	l.TLS = srv.tls
	l.Connections = s.Connections
	l.Pipeline = s.Pipeline
	l.ReadPercent = s.ReadPercent
	l.Preload = true
	l.Timeout = compareTimeout
	if err := l.Validate(); err != nil {
		return nil, err
	}
	profile := func() error {
		if c.ProfileDir == "" || !spec.ServesProfiles {
			return nil
		}
		name := fmt.Sprintf("%s-%s-%d.pprof", s.Name, spec.Name, round)
		return SaveProfile(ctx, srv.HTTP, c.Workload.Duration, filepath.Join(c.ProfileDir, name))
	}
	report, cpuTime, err := loadServer(ctx, &l, srv, profile)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if exitErr := srv.checkRunning(); err != nil || exitErr != nil {
		return nil, errors.Join(err, exitErr)
	}
	if report.Failed() {
		return nil, fmt.Errorf("%d operations, %d wrong values, %d errors: %v; server output: %s",
			report.Operations, report.WrongValues, report.Errors, report.ErrorsByText, child.ReadLogTail(srv.logPath()))
	}
	return &Measurement{
		Round:      round,
		Scenario:   s.Name,
		Server:     spec.Name,
		Version:    srv.version,
		Operations: report.Operations,
		Throughput: report.Throughput,
		P50:        report.Latency["all"].P50,
		P99:        report.Latency["all"].P99,
		ServerCPU:  toMicros(cpuTime.Nanoseconds()) / float64(report.Responses),
		ClientCPU:  report.ClientCPUMicros,
	}, nil
}

// loadServer runs the preload, warm-up and measurement phases. It also returns the server's CPU
// time during the measurement.
func loadServer(ctx context.Context, l *Workload, srv *server, profile func() error) (*Report, time.Duration, error) {
	r, err := newRunner(ctx, l)
	if err != nil {
		return nil, 0, err
	}
	defer r.close()
	if err := r.preloadKeys(ctx); err != nil {
		return nil, 0, err
	}
	if warm := l.WarmUp; warm > 0 { // Run it as a phase of its own, so that the CPU time excludes it
		measured := l.Duration
		l.Duration, l.WarmUp = warm, 0
		if _, err := r.measure(ctx); err != nil {
			return nil, 0, err
		}
		l.Duration = measured
	}
	before, err := srv.process.CPUTime()
	if err != nil {
		return nil, 0, err
	}
	profileErr := make(chan error, 1)
	go func() { profileErr <- profile() }()
	report, err := r.measure(ctx)
	after, cpuErr := srv.process.CPUTime()
	return report, after - before, errors.Join(err, cpuErr, <-profileErr)
}

// SaveProfile profiles a node's CPU use for d, in whole seconds, and saves the profile at path.
func SaveProfile(ctx context.Context, httpAddr string, d time.Duration, path string) error {
	ctx, cancel := context.WithTimeout(ctx, d+startTimeout)
	defer cancel()
	url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%d", httpAddr, max(1, int(d/time.Second)))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, resp.Body)
	return errors.Join(err, f.Close())
}
