package main

import (
	"fmt"
	"slices"

	"unkai/bench/internal/harness"
)

func (r *report) Print(out *harness.Markdown) {
	out.Table("System | Version | A write is | A read is")
	for _, s := range r.Systems {
		out.Row("%s | %s | %s | %s", s.Name, s.Version, s.Writes, s.Reads)
	}
	for _, m := range r.Missing {
		out.Row("%s | MISSING | %s | get it: %s", m.Name, m.Why, m.Get)
	}
	out.Text("Medians. CPU is per successful operation. The target is the project's goal for the ratio.")
	out.Table("Load | System | Operations/s | p50 (ms) | p99 (ms) | CPU (µs) | Client CPU (µs) | Conflicts per success | Unkai's throughput relative to it | Target")
	for _, ph := range phases {
		for _, s := range r.Systems {
			median := func(metric func(loadResult) float64) float64 { return r.collect(s.Name, ph, metric).Median() }
			relative, target := "", ""
			if i := slices.IndexFunc(r.Ratios, func(x ratio) bool { return x.What == ph.name && x.Peer == s.Name }); i >= 0 {
				relative = harness.FormatRatio(r.collect("unkai", ph, perSecond), r.collect(s.Name, ph, perSecond))
				target = describeTarget(r.Ratios[i].Target, r.collect("unkai", ph, perSecond).Median()/median(perSecond))
			}
			out.Row("%s | %s | %.0f | %.1f | %.1f | %.0f | %.0f | %.1f | %s | %s", ph.name, s.Name, median(perSecond),
				median(func(l loadResult) float64 { return l.P50 / 1000 }),
				median(func(l loadResult) float64 { return l.P99 / 1000 }),
				median(serverCPU),
				median(func(l loadResult) float64 { return l.Generate }),
				median(func(l loadResult) float64 { return float64(l.Lost) / float64(max(l.Won, 1)) }),
				relative, target)
		}
	}
	for _, m := range r.Measured {
		for _, ph := range phases {
			if l := ph.result(&m); l.Failed > 0 {
				out.Text("%s, round %d, %s: %d failed, first: %s", m.System, m.Round, ph.name, l.Failed, l.Error)
			}
		}
	}
	if len(r.Measured) > 0 && r.Measured[0].Kill != nil {
		r.printFailovers(out)
	}
}

// printFailovers prints how a kill -9 affected the clients of the other two nodes.
func (r *report) printFailovers(out *harness.Markdown) {
	out.Text("kill -9 of one node, while clients of the others send %d operations per second. Times are in ms.", killRate)
	out.Table("System | Round | Leader killed | p99 before | p99 in the first second | p99 later | " +
		"Gap before | Gap in the first second | Gap later | Recovered | Failed at first | Failed later")
	for _, s := range r.Systems {
		for _, m := range r.roundsOf(s.Name) {
			k := m.Kill
			out.Row("%s | %d | %t | %.1f | %.1f | %.1f | %.1f | %.1f | %.1f | %t | %d | %d", m.System, m.Round, k.Leader,
				k.Before, k.First, k.Later, k.GapBefore, k.GapFirst, k.GapLater, !k.GapOpen, k.FailedFirst, k.FailedLater)
		}
	}
}

func describeTarget(target, ratio float64) string {
	switch {
	case target == 0:
		return ""
	case ratio >= target:
		return fmt.Sprintf("≥ %g: met", target)
	}
	return fmt.Sprintf("≥ %g: MISSED", target)
}
