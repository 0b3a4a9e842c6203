package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"
	"time"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
)

// storm is the benchmark "overload storm". Its clients open a connection whenever none is idle, so the
// number of connections has no limit. A storm is followed by a calm period at half of the capacity.
// During a storm, requests arrive at factor times the measured capacity. The benchmark reports how much of
// that capacity a system still serves, and how soon it recovers.
type storm struct {
	systems   []system.Config
	rounds    int
	factor    float64
	seconds   int
	isPooled  bool
	perSecond bool
}

const (
	calmFactor  = 0.5
	calmSeconds = 8
	// A node gets 1.6 ms in each 20 ms. The short period keeps its pauses well below the timeouts.
	stormCores       = 0.08
	stormQuotaPeriod = 20 * time.Millisecond
)

func (b *storm) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	only := f.String("only", "unkai,valkey", "systems to measure; baseline needs --baseline")
	baseline := f.String("baseline", "", "path of another unkai binary")
	f.IntVar(&b.rounds, "rounds", 5, "storms for each system")
	f.Float64Var(&b.factor, "load", 2, "offered load, relative to the capacity")
	f.IntVar(&b.seconds, "seconds", 14, "length of a storm")
	f.BoolVar(&b.isPooled, "pooled", true, "reuse connections")
	f.BoolVar(&b.perSecond, "verbose", false, "log the successes of each second")
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.rounds < 1 || b.factor <= 0 || b.seconds <= int(warmUp.Seconds()) {
		return fmt.Errorf("expected at least one round, a positive load and a storm of over %v", warmUp)
	}
	unkaiArgs := []string{"--buckets", "64"}
	choices := []system.Config{
		{Name: "unkai", Kind: system.UnkaiRedis, Args: unkaiArgs},
		{Name: "valkey", Kind: system.UnreplicatedValkey},
	}
	if *baseline != "" {
		choices = append(choices, system.Config{Name: "baseline", Kind: system.UnkaiRedis, Args: unkaiArgs, Path: *baseline})
	}
	b.systems, err = harness.Select(*only, choices)
	return err
}

func (b *storm) Measure(ctx context.Context, env *harness.Env) (harness.Report, error) {
	report := &stormReport{Conditions: env.Conditions, Factor: b.factor}
	for _, config := range harness.Alternate("storm", b.rounds, b.systems) {
		config.Nodes = nodes
		config.Cores = stormCores
		config.QuotaPeriod = stormQuotaPeriod
		config.Threads = 1
		config.Timeout = clientTimeout
		servers, err := env.Start(ctx, config)
		if err != nil {
			return report, err
		}
		run, err := b.runStorm(ctx, servers[0])
		if err = errors.Join(err, env.StopServers()); err != nil {
			return report, fmt.Errorf("%s: %w", config, err)
		}
		report.Runs = append(report.Runs, run)
	}
	return report, nil
}

func (b *storm) runStorm(ctx context.Context, s *system.Server) (stormRun, error) {
	run := stormRun{System: s.Version(ctx)}
	if s.Name == "baseline" { // It may have the same version
		run.System += " (baseline)"
	}
	if err := s.LimitCPU(); err != nil {
		return run, err
	}
	pool := &stormPool{addrs: s.Addrs, isPooled: b.isPooled}
	defer pool.close()
	pool.measureClosedLoop(3 * time.Second) // Warms the servers up
	run.Capacity = pool.measureClosedLoop(4 * time.Second)
	if run.Capacity == 0 {
		return run, errors.New("no request succeeded")
	}
	var requests sync.WaitGroup
	run.Storm = pool.offer(ctx, &requests, b.factor*run.Capacity, b.seconds)
	run.Timeouts = pool.timeouts.Load()
	stormEnd := time.Now()
	run.Calm = pool.offer(ctx, &requests, calmFactor*run.Capacity, calmSeconds)
	requests.Wait()
	run.Recovery = max(0, pool.lastFailure.Sub(stormEnd))
	if b.perSecond && ctx.Err() == nil {
		log.Printf("%s: %.0f/s, %.0f %%; storm %.0f, calm %.0f; %d timeouts, %d rejections; recovered after %.1f s",
			run.System, run.Capacity, run.percentServed(), run.toPercent(run.Storm), run.toPercent(run.Calm),
			run.Timeouts, pool.rejections.Load(), run.recoverySeconds())
	}
	return run, ctx.Err()
}

// stormRun is one storm on one system.
type stormRun struct {
	System   string
	Capacity float64   // Requests per second of closed-loop clients
	Storm    []float64 // Successes in each second
	Calm     []float64
	Timeouts int64 // On open connections, during the storm
	// Recovery is the time from the end of the storm to the start of the last attempt that failed.
	Recovery time.Duration
}

func (r stormRun) toPercent(rates []float64) []float64 {
	return aggregate.Collect(rates, func(rate float64) float64 { return 100 * rate / r.Capacity })
}

// steadyPercents returns the successes of each second after the warm-up, in percent of the capacity.
func (r stormRun) steadyPercents() []float64 { return r.toPercent(r.Storm[int(warmUp.Seconds()):]) }

func (r stormRun) percentServed() (mean float64) {
	percents := r.steadyPercents()
	for _, percent := range percents {
		mean += percent / float64(len(percents))
	}
	return mean
}

func (r stormRun) worstSecond() float64 { return slices.Min(r.steadyPercents()) }

func (r stormRun) recoverySeconds() float64 { return r.Recovery.Seconds() }

type stormReport struct {
	harness.Conditions
	Factor float64
	Runs   []stormRun
}

func (r *stormReport) Print(m *harness.Markdown) {
	m.Text("Timely successes at %v times the capacity, in percent of the capacity.", r.Factor)
	m.Table("System | Capacity (requests/s) | Median run | Worst run | Worst second | Longest recovery (s)")
	var names []string
	runsOf := map[string][]stormRun{}
	for _, run := range r.Runs {
		if runsOf[run.System] == nil {
			names = append(names, run.System)
		}
		runsOf[run.System] = append(runsOf[run.System], run)
	}
	for _, name := range names {
		runs := runsOf[name]
		capacity := aggregate.Collect(runs, func(run stormRun) float64 { return run.Capacity })
		served := aggregate.Collect(runs, stormRun.percentServed)
		worstSecond := slices.Min(aggregate.Collect(runs, stormRun.worstSecond))
		recovery := slices.Max(aggregate.Collect(runs, stormRun.recoverySeconds))
		m.Row("%s | %s | %.0f | %.0f | %.0f | %s",
			name, harness.FormatNumber(capacity.Median()), served.Median(), slices.Min(served), worstSecond, formatRecovery(recovery))
	}
}

// formatRecovery gives only a lower bound if attempts still failed in the last second of the load.
func formatRecovery(seconds float64) string {
	const longestKnown = calmSeconds - 1
	if seconds > longestKnown {
		return fmt.Sprint("over ", longestKnown)
	}
	return fmt.Sprintf("%.1f", seconds)
}
