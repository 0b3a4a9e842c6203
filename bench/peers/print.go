package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

func (r *report) printTables(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	printf := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format, args...) } // errors come with Flush
	printf("%s\ndata on %s; load average %s before, %s after\n\n", r.Command, r.Disk, r.LoadBefore, r.LoadAfter)
	printf("system\tversion\ta write is\ta read is\n")
	for _, s := range r.Systems {
		printf("%s\t%s\t%s\t%s\n", s.Name, s.Version, s.Writes, s.Reads)
	}
	for _, m := range r.Missing {
		printf("%s\tMISSING\t%s\tget it: %s\n", m.Name, m.Why, m.Get)
	}
	printf("\nUnkai's throughput and server CPU time per operation relative to the peer, median of rounds (min–max):\n\n")
	printf("what\tpeer\tratio\ttarget\tservers' CPU\n")
	for _, x := range r.Ratios {
		printf("%s\t%s\t%.2f (%.2f–%.2f)\t%s\t%.2f\n", x.What, x.Peer, x.Median, x.Min, x.Max, x.targetStatus(), x.CPU)
	}
	printf("\nMedians. CPU is per operation, of all servers and of the load generator:\n\n")
	printf("what\tsystem\tper second\tp50 µs\tp99 µs\tservers' CPU µs\tgenerator's CPU µs\tlost/won\tfailed\n")
	for _, ph := range phases {
		for _, s := range r.Systems {
			medianOf := func(f func(l loadResult) float64) float64 {
				return r.medianOverRounds(s.Name, func(m roundResult) float64 { return f(ph.result(m)) })
			}
			printf("%s\t%s\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%.1f\t%.0f\n", ph.name, s.Name,
				medianOf(func(l loadResult) float64 { return l.PerSecond }), medianOf(func(l loadResult) float64 { return l.P50 }),
				medianOf(func(l loadResult) float64 { return l.P99 }), medianOf(func(l loadResult) float64 { return l.ServerCPU }),
				medianOf(func(l loadResult) float64 { return l.Generate }),
				medianOf(loadResult.conflictsPerSuccess), medianOf(func(l loadResult) float64 { return float64(l.Failed) }))
		}
	}
	r.printFailovers(printf)
	for _, m := range r.Measured {
		for _, ph := range phases {
			if l := ph.result(m); l.Failed > 0 {
				printf("\n%s, round %d, %s: %d failed, first: %s", m.System, m.Round, ph.name, l.Failed, l.Error)
			}
		}
	}
	printf("\n")
	return w.Flush()
}

// printFailovers prints how a kill -9 affected the clients of the other two nodes.
func (r *report) printFailovers(printf func(format string, args ...any)) {
	if !slices.ContainsFunc(r.Measured, func(m roundResult) bool { return m.Kill != nil }) {
		return
	}
	printf("\nkill -9 of one node, %d operations per second by clients of the others; median (max), ms:\n\n", killRate)
	printf("system\tkilled\tp99 before\tp99 in the first second\tp99 afterwards\tgap before\tgap in the first second\tgap afterwards\tfailed at first\tfailed later\n")
	for _, s := range r.Systems {
		var results []failoverResult
		for _, m := range r.Measured {
			if m.System == s.Name && m.Kill != nil {
				results = append(results, *m.Kill)
			}
		}
		if len(results) == 0 {
			continue
		}
		victim, gapSuffix := "each in turn", ""
		for _, k := range results {
			if k.Leader {
				victim = "the leader"
			}
			if k.GapOpen {
				gapSuffix = ", to the end"
			}
		}
		cell := func(f func(k failoverResult) float64) string {
			var samples []float64
			for _, k := range results {
				samples = append(samples, f(k))
			}
			return fmt.Sprintf("%.1f (%.1f)", median(samples), slices.Max(samples))
		}
		printf("%s\t%s\t%s\t%s\t%s\t%s\t%s%s\t%s\t%s\t%s\n", s.Name, victim,
			cell(func(k failoverResult) float64 { return k.Before }), cell(func(k failoverResult) float64 { return k.First }),
			cell(func(k failoverResult) float64 { return k.Later }), cell(func(k failoverResult) float64 { return k.GapBefore }),
			cell(func(k failoverResult) float64 { return k.GapFirst }), gapSuffix, cell(func(k failoverResult) float64 { return k.GapLater }),
			cell(func(k failoverResult) float64 { return float64(k.FailedFirst) }),
			cell(func(k failoverResult) float64 { return float64(k.FailedLater) }))
	}
}

func (r *report) medianOverRounds(name string, metric func(m roundResult) float64) float64 {
	var samples []float64
	for _, m := range r.Measured {
		if m.System == name {
			samples = append(samples, metric(m))
		}
	}
	return median(samples)
}

func (l loadResult) conflictsPerSuccess() float64 {
	if l.PerSecond == 0 {
		return 0
	}
	return float64(l.Lost) / float64(l.Won)
}

func (x ratio) targetStatus() string {
	switch {
	case x.Target == 0:
		return "–"
	case x.Median >= x.Target:
		return fmt.Sprintf("≥ %g: met", x.Target)
	default:
		return fmt.Sprintf("≥ %g: MISSED", x.Target)
	}
}
