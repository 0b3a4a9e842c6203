package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"

	"unkai/bench/internal/host"
)

// comparison is the result of compareSystems.
type comparison []systemResult

type systemResult struct {
	Name, Version string
	Phases        []phase // The first is the fill
	DiskBytes     int64   // After the fill
	PeakMemory    int64
}

// compareSystems measures one system at a time, so that each has the whole page cache.
func compareSystems(ctx context.Context, s settings) (result, error) {
	names := strings.Split(s.only, ",")
	var servers []*server
	for _, name := range names { // Find mistakes before the first long fill
		srv, err := newServer(ctx, s, name)
		if err != nil {
			return nil, err
		}
		if _, err := exec.LookPath(srv.program); err != nil {
			return nil, fmt.Errorf("%w; install it, or leave %s out with --only", err, name)
		}
		servers = append(servers, srv)
	}
	var c comparison
	for i, srv := range servers {
		logProgress("measuring %s", names[i])
		r, err := measureSystem(ctx, s, srv)
		if err := errors.Join(err, srv.remove()); err != nil {
			return nil, fmt.Errorf("%s: %w", names[i], err)
		}
		r.Name, r.Version = names[i], host.ProgramVersion(ctx, srv.program)
		c = append(c, r)
	}
	return c, nil
}

func measureSystem(ctx context.Context, s settings, srv *server) (r systemResult, err error) {
	if err := srv.start(ctx); err != nil {
		return r, err
	}
	keys := keysFor(s.gigabytes)
	fill, err := srv.measurePhase(ctx, "fill", fillKeys(0, keys, noTTL))
	if err != nil {
		return r, err
	}
	r.Phases = []phase{fill}
	if r.DiskBytes, err = host.DiskUsage(srv.Dir); err != nil {
		return r, err
	}
	for _, load := range []struct {
		name     string
		setShare float64
	}{{"get", 0}, {"50/50", 0.5}, {"overwrite", 1}} {
		p, err := srv.measurePhase(ctx, load.name, randomRequests(s.duration, load.setShare, func() int { return rand.IntN(keys) }))
		if err != nil {
			return r, err
		}
		if p.Missing > 0 && !srv.evicts {
			return r, fmt.Errorf("%s: %d gets missed a key; the fill had %d rejected sets", p.Name, p.Missing, fill.Rejected)
		}
		r.Phases = append(r.Phases, p)
	}
	used, err := srv.Usage()
	r.PeakMemory = used.PeakMemory
	return r, err
}

func (c comparison) printTable(printf func(format string, args ...any)) {
	printf("system\twritten\tto the device\tdisk GB\tpeak memory MB\n")
	for _, r := range c {
		printf("%s\t%.1f×\t%.1f×\t%.1f\t%.0f\n", r.Version, r.Phases[0].Written, r.Phases[0].Stored, toGB(r.DiskBytes), toMB(r.PeakMemory))
	}
	printf("\nload\tsystem\tper second\tCPU µs\tmissing\trejected\tUnkai's rate, CPU\n")
	unkai := slices.IndexFunc(c, func(r systemResult) bool { return r.Name == "unkai" })
	for i := range c[0].Phases {
		for j, r := range c {
			p, ratios := r.Phases[i], ""
			if unkai >= 0 && j != unkai {
				u := c[unkai].Phases[i]
				ratios = fmt.Sprintf("%.2f, %.2f", u.PerSecond/p.PerSecond, u.CPUMicros/p.CPUMicros)
			}
			printf("%s\t%s\t%.0f\t%.1f\t%d\t%d\t%s\n", p.Name, r.Name, p.PerSecond, p.CPUMicros, p.Missing, p.Rejected, ratios)
		}
	}
}
