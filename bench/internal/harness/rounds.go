package harness

import (
	"context"
	"fmt"
	"time"

	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

// Results holds the result of each round, by the server's name.
type Results map[string][]system.Result

// Fill sends set(key) for each key in [from, to) to all servers, and returns the results. The
// servers take turns of up to a million keys.
func (e *Env) Fill(ctx context.Context, from, to int, set func(key int) load.Request) (Results, error) {
	const conns, turnKeys = 256, 1_000_000
	results := Results{}
	for turn, s := range Alternate("fill", (to-from+turnKeys-1)/turnKeys, e.servers) {
		first := from + turn*turnKeys
		r, err := s.Measure(ctx, conns, load.Fill(first, min(first+turnKeys, to), set), 0)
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
	Workload load.Workload
	// If Cold is not nil, the server's files are first removed from the page cache. Cold then runs for
	// half the duration, which loads the store's indexes but few values. The workload therefore reads
	// values from the device, however much memory the machine has.
	Cold load.Workload
}

// Schedule describes alternating measurements.
type Schedule struct {
	Rounds   int
	Duration time.Duration // Length of each measurement
	Conns    int
}

// Compare measures each load on all servers in each round. It returns the results of each load.
func (e *Env) Compare(ctx context.Context, plan Schedule, loads ...Load) ([]Results, error) {
	results := make([]Results, len(loads))
	for i := range results {
		results[i] = Results{}
	}
	for _, s := range Alternate(loads[0].Name, plan.Rounds, e.servers) {
		for i, l := range loads {
			r, err := plan.measure(ctx, s, l)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", l.Name, err)
			}
			results[i][s.Name] = append(results[i][s.Name], r)
		}
	}
	return results, nil
}

func (p Schedule) measure(ctx context.Context, s *system.Server, l Load) (r system.Result, err error) {
	if l.Cold != nil {
		if err := s.DropPageCache(); err != nil {
			return r, err
		}
		if _, err := s.Measure(ctx, p.Conns, l.Cold, p.Duration/2); err != nil {
			return r, err
		}
	}
	return s.Measure(ctx, p.Conns, l.Workload, p.Duration)
}
