package main

import (
	"fmt"
	"log"
	"strings"

	"unkai/bench/internal/harness"
)

func (r *report) Print(out *harness.Markdown) {
	var versions []string
	for _, s := range r.Systems {
		versions = append(versions, s.Version)
	}
	out.Text("Versions: %s.", strings.Join(versions, ", "))
	for _, m := range r.Missing {
		out.Text("%s is MISSING: %s. To install it: %s", m.Name, m.Why, m.Get)
	}
	out.Table("Load | System | " + harness.MedianColumns + " | Unkai's throughput relative to it")
	for _, ph := range phases {
		r.printPhase(out, ph)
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

// printPhase prints a row for each system, and logs whether Unkai met its targets.
// A phase is one workload. A target is the minimum ratio of Unkai's throughput to that of another system.
func (r *report) printPhase(out *harness.Markdown, ph phase) {
	title := ph.name
	unkai := r.collect("unkai", ph, perSecond)
	for _, s := range r.Systems {
		formatMedian := func(metric func(loadResult) float64) string {
			return harness.FormatNumber(r.collect(s.Name, ph, metric).Median())
		}
		relative := ""
		if rates := r.collect(s.Name, ph, perSecond); s.Name != "unkai" && len(unkai) > 0 {
			relative = harness.FormatRatio(unkai, rates)
			if target, ok := targets[[2]string{ph.name, s.Name}]; ok {
				log.Printf("target for %s relative to %s %s", ph.name, s.Name, describeTarget(target, unkai.Median()/rates.Median()))
			}
		}
		out.Row("%s | %s | %s | %s | %s | %s | %s", title, s.Name,
			formatMedian(perSecond),
			formatMedian(func(l loadResult) float64 { return l.P50 / 1000 }),
			formatMedian(func(l loadResult) float64 { return l.P99 / 1000 }),
			formatMedian(serverCPU),
			relative)
		title = ""
	}
}

// printFailovers prints how a kill -9 affected the clients of the other two nodes.
// A gap is a time during which a client had no successful operation.
func (r *report) printFailovers(out *harness.Markdown) {
	out.Text("kill -9 of one node, while clients of the others send %d operations per second. Times are in ms.", killRate)
	out.Table("System | p99 before | p99 in the first second | Longest gap | Failed")
	for _, s := range r.Systems {
		for _, m := range r.roundsOf(s.Name) {
			k := m.Kill
			gap := harness.FormatNumber(max(k.GapFirst, k.GapLater))
			if k.GapOpen {
				gap += ", until the end"
			}
			out.Row("%s | %s | %s | %s | %d", m.System, harness.FormatNumber(k.Before), harness.FormatNumber(k.First), gap, k.FailedFirst+k.FailedLater)
			if k.Error != "" {
				log.Printf("%s, round %d: first error after the kill: %s", m.System, m.Round, k.Error)
			}
		}
	}
}

func describeTarget(target, ratio float64) string {
	if ratio >= target {
		return fmt.Sprintf("≥ %g: met", target)
	}
	return fmt.Sprintf("≥ %g: MISSED", target)
}
