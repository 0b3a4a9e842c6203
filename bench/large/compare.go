package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"time"

	"unkai/bench/internal/host"
)

// comparison is the result of compareSystems.
type comparison []systemResult

type systemResult struct {
	Name, Version string
	Phases        []phase // The fill, and then one for each of comparedLoads
	DiskBytes     int64   // After the fill
	PeakMemory    int64
}

// The systems take turns, so that a change in the machine's speed affects them equally.
const (
	fillTurns = 10
	loadTurns = 3
)

var comparedLoads = []struct {
	name     string
	setShare float64
}{{"get", 0}, {"50/50", 0.5}, {"overwrite", 1}}

// compareSystems fills each system, and then measures it under comparedLoads.
func compareSystems(ctx context.Context, s settings) (_ result, err error) {
	var servers []*server
	var c comparison
	for name := range strings.SplitSeq(s.only, ",") {
		srv, newErr := newServer(ctx, s, name)
		if newErr != nil {
			return nil, newErr
		}
		defer func() { err = errors.Join(err, srv.remove()) }()
		if _, err := exec.LookPath(srv.program); err != nil {
			return nil, fmt.Errorf("%w; install it, or leave %s out with --only", err, name)
		}
		if err := srv.start(ctx); err != nil {
			return nil, err
		}
		r := systemResult{Name: name, Version: host.ProgramVersion(ctx, srv.program), Phases: []phase{{Name: "fill"}}}
		for _, load := range comparedLoads {
			r.Phases = append(r.Phases, phase{Name: load.name})
		}
		servers, c = append(servers, srv), append(c, r)
	}
	keys := keysFor(s.gigabytes)
	for turn := range fillTurns + loadTurns {
		logProgress("turn %d of %d", turn+1, fillTurns+loadTurns)
		for i, srv := range servers {
			if turn < fillTurns {
				err = c[i].runFillTurn(ctx, srv, keys*turn/fillTurns, keys*(turn+1)/fillTurns)
			} else {
				err = c[i].runLoadTurn(ctx, srv, keys, s.duration/loadTurns)
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return c, nil
}

func (r *systemResult) runFillTurn(ctx context.Context, srv *server, from, to int) (err error) {
	if err := srv.measureTurn(ctx, &r.Phases[0], fillKeys(from, to, noTTL)); err != nil {
		return err
	}
	r.DiskBytes, err = host.DiskUsage(srv.Dir)
	return err
}

func (r *systemResult) runLoadTurn(ctx context.Context, srv *server, keys int, d time.Duration) error {
	pickKey := func() int { return rand.IntN(keys) }
	if err := srv.resetPageCache(ctx, d/2, pickKey); err != nil {
		return err
	}
	for i, load := range comparedLoads {
		if err := srv.measureTurn(ctx, &r.Phases[1+i], randomRequests(d, load.setShare, pickKey)); err != nil {
			return err
		}
	}
	used, err := srv.Usage()
	r.PeakMemory = used.PeakMemory
	return err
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
