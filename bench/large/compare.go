package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

// comparison is the result of compareSystems.
type comparison []systemResult

type systemResult struct {
	Name, Version string
	Phases        []phase // The fill, and then each load
	DiskBytes     int64   // After the fill
	PeakMemory    int64
}

// compareSystems fills each system, and then measures gets and overwrites.
func (s *settings) compareSystems(ctx context.Context, env *harness.Env) (harness.Report, error) {
	keys := keysFor(s.gigabytes)
	configs, err := harness.Select(s.only, []system.Config{
		{Name: "unkai", Kind: system.Unkai},
		{Name: "kvrocks", Kind: system.Kvrocks},
		{Name: "extstore", Kind: system.Extstore(keys, s.gigabytes)},
	})
	if err != nil {
		return nil, err
	}
	if err := env.CheckSpace(s.gigabytes * float64(len(configs))); err != nil {
		return nil, err
	}
	servers, err := env.Start(ctx, configs...)
	if err != nil {
		return nil, err
	}
	fill, err := env.Fill(ctx, 0, keys, setKey)
	if err != nil {
		return nil, err
	}
	c := make(comparison, len(servers))
	for i, srv := range servers {
		c[i] = systemResult{Name: srv.Name, Version: srv.Version(ctx), Phases: []phase{newPhase("fill", valueLen, fill[srv.Name]...)}}
		if c[i].DiskBytes, err = system.DiskUsage(srv.Dir); err != nil {
			return nil, err
		}
	}
	pickSet := func() load.Request { return setKey(rand.IntN(keys)) }
	// The number is the fraction of requests that are sets. Cold evicts the server's files from the page cache,
	// and is the warm-up that follows.
	loads := []harness.Load{
		{Name: "get", Workload: randomRequests(0, pickSet), Cold: randomRequests(0, pickSet)},
		{Name: "50/50", Workload: randomRequests(0.5, pickSet)},
		{Name: "overwrite", Workload: randomRequests(1, pickSet)},
	}
	const rounds = 5
	results, err := env.Compare(ctx, harness.Schedule{Rounds: rounds, Duration: s.duration / rounds, Conns: connections}, loads...)
	for i, srv := range servers {
		for j, r := range results {
			c[i].Phases = append(c[i].Phases, newPhase(loads[j].Name, valueLen, r[srv.Name]...))
			c[i].PeakMemory = system.Sum(r[srv.Name]).Used.PeakMemory
		}
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (c comparison) Print(out *harness.Markdown) {
	out.Table("System | Write amplification | The same at the device | Disk use (GB) | Peak memory (MB)")
	for _, r := range c {
		out.Row("%s | %.1f× | %.1f× | %.1f | %.0f", r.Version, r.Phases[0].Written, r.Phases[0].Stored, toGB(r.DiskBytes), toMB(r.PeakMemory))
	}
	out.Table("Load | System | Requests/s | CPU (µs) | Missing | Rejected | Unkai's relative throughput and CPU")
	unkai := slices.IndexFunc(c, func(r systemResult) bool { return r.Name == "unkai" })
	for i := range c[0].Phases {
		for j, r := range c {
			p, ratios := r.Phases[i], ""
			if unkai >= 0 && j != unkai {
				u := c[unkai].Phases[i]
				ratios = fmt.Sprintf("%.2f, %.2f", u.PerSecond/p.PerSecond, u.CPUMicros/p.CPUMicros)
			}
			out.Row("%s | %s | %.0f | %.1f | %d | %d | %s", p.Name, r.Name, p.PerSecond, p.CPUMicros, p.Missing, p.Rejected, ratios)
		}
	}
}
