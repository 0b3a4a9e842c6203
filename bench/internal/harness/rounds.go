package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/sample"
	"unkai/internal/tools/bench"
)

// Results holds the result of each round, by the server's name.
type Results map[string][]system.Result

// Rates returns a server's requests per second in each round.
func (r Results) Rates(server string) sample.Values {
	return aggregate.Collect(r[server], system.Result.PerSecond)
}

// CPU returns a server's CPU time per request in each round, in microseconds.
func (r Results) CPU(server string) sample.Values {
	return aggregate.Collect(r[server], system.Result.CPUMicros)
}

// Fill sends set(key) for each key in [from, to) to all servers, and returns the results. The
// servers take turns of up to a million keys.
func (e *Env) Fill(ctx context.Context, from, to int, set func(key int) load.Request) (Results, error) {
	const conns, turnKeys = 256, 1_000_000
	results := Results{}
	for turn, s := range Alternate("fill", (to-from+turnKeys-1)/turnKeys, e.servers) {
		first := from + turn*turnKeys
		r, err := s.Measure(ctx, conns, load.Fill(first, min(first+turnKeys, to), set), 0 /* no time limit */)
		if err != nil {
			return nil, fmt.Errorf("fill: %w", err)
		}
		results[s.Name] = append(results[s.Name], r)
	}
	return results, nil
}

// Load is a workload to measure.
type Load struct {
	Name     string
	Workload load.Workload // If nil, the idle server is measured
	GoClient bool          // Use Unkai's own client
	// If Cold is not nil, the server's files are first removed from the page cache. Cold then runs for
	// half the duration, which loads the store's indexes but few values. The workload therefore reads
	// values from the device, however much memory the machine has.
	Cold load.Workload
	// WarmUp, if not 0, is how long the workload runs before each round, without a pause. The result then
	// omits the background work that follows the round, such as compactions.
	WarmUp time.Duration
}

// Schedule describes alternating measurements.
// Each round measures the servers one at a time, in a rotating order. A change in the machine's speed then
// affects them equally.
type Schedule struct {
	Rounds   int
	Duration time.Duration // Length of each measurement
	Conns    int
	PerNode  bool // Conns applies to each node

	profileDir string
}

// ParseFlags adds the schedule's flags to f, and parses args.
func (p *Schedule) ParseFlags(f *flag.FlagSet, args []string) error {
	f.IntVar(&p.Rounds, "rounds", 5, "number of alternating rounds")
	f.DurationVar(&p.Duration, "duration", 4*time.Second, "length of each measurement")
	f.StringVar(&p.profileDir, "profile", "", "save CPU profiles of the Unkai nodes in this directory, which slows them")
	if err := f.Parse(args); err != nil {
		return err
	}
	if p.Rounds < 1 || p.Duration < time.Millisecond {
		return errors.New("expected at least 1 round of 1 ms")
	}
	if p.profileDir == "" {
		return nil
	}
	return os.MkdirAll(p.profileDir, 0o755)
}

// Compare measures each load on all servers in each round. It returns the results of each load.
func (e *Env) Compare(ctx context.Context, plan Schedule, loads ...Load) ([]Results, error) {
	results := make([]Results, len(loads))
	for i := range results {
		results[i] = Results{}
	}
	for round, s := range Alternate(loads[0].Name, plan.Rounds, e.servers) {
		for i, l := range loads {
			r, err := plan.measure(ctx, s, l, round)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", l.Name, err)
			}
			results[i][s.Name] = append(results[i][s.Name], r)
		}
	}
	return results, nil
}

// measure warms a server up, and measures one load.
func (p *Schedule) measure(ctx context.Context, s *system.Server, l Load, round int) (r system.Result, err error) {
	conns := p.Conns
	if p.PerNode {
		conns *= s.Nodes
	}
	switch err = s.UseGoClient(ctx, l.GoClient); {
	case err != nil:
	case l.Workload == nil:
		_, err = s.WaitUntilIdle(ctx)
	case l.Cold != nil:
		if err = s.DropPageCache(); err == nil {
			_, err = s.Measure(ctx, conns, l.Cold, p.Duration/2)
		}
	case l.WarmUp > 0:
		_, err = s.MeasureSteady(ctx, conns, l.Workload, l.WarmUp)
	case round == 0:
		_, err = s.Measure(ctx, conns, l.Workload, p.Duration/4)
	}
	if err != nil {
		return r, err
	}
	var profiles errgroup.Group
	if p.profileDir != "" && s.Kind.IsUnkai() {
		for node, addr := range s.Admin {
			name := fmt.Sprintf("%s %s round%d node%d.pprof", s.Name, l.Name, round+1, node+1)
			name = strings.NewReplacer(" ", "-", ",", "").Replace(strings.ToLower(name))
			profiles.Go(func() error { return bench.SaveProfile(ctx, addr, p.Duration, filepath.Join(p.profileDir, name)) })
		}
	}
	switch {
	case l.Workload == nil:
		r.Elapsed = p.Duration
		r.Used, err = s.MeasureIdle(ctx, p.Duration)
	case l.WarmUp > 0:
		r, err = s.MeasureSteady(ctx, conns, l.Workload, p.Duration)
	default:
		r, err = s.Measure(ctx, conns, l.Workload, p.Duration)
	}
	return r, errors.Join(err, profiles.Wait())
}
