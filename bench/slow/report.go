package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

const (
	// gracePeriod is the time that a system has to notice a fault.
	gracePeriod = time.Second
	chartStep   = 500 * time.Millisecond
)

// period summarizes the requests that arrived in an interval.
type period struct {
	Start      float64 // Seconds since the fault began
	Requests   int
	Errors     int
	P99Millis  float64 // A failed request counts as a timeout
	FirstError string  `json:",omitempty"`
}

// summarize takes times relative to the start of the fault.
func summarize(outcomes []load.Outcome, from, to time.Duration) period {
	p := period{Start: from.Seconds()}
	var latencies []time.Duration
	for _, o := range outcomes {
		if at := o.At - timeBeforeFault; at < from || at >= to {
			continue
		}
		if o.Err != nil {
			p.Errors++
			p.FirstError = cmp.Or(p.FirstError, o.Err.Error())
			o.Latency = system.FailoverTimeout
		}
		latencies = append(latencies, o.Latency)
	}
	p.Requests = len(latencies)
	p.P99Millis = aggregate.Quantile(latencies, 0.99).Seconds() * 1000
	return p
}

type row struct {
	Fault    string
	System   string
	Onset    period
	During   period
	After    period
	Timeline []period
}

func (b *benchmark) newRow(fault, name string, outcomes []load.Outcome) row {
	r := row{
		Fault:  fault,
		System: name,
		Onset:  summarize(outcomes, 0, gracePeriod),
		During: summarize(outcomes, gracePeriod, b.duration),
		After:  summarize(outcomes, b.duration, b.duration+b.after),
	}
	for at := -timeBeforeFault; at < b.duration+b.after; at += chartStep {
		r.Timeline = append(r.Timeline, summarize(outcomes, at, at+chartStep))
	}
	return r
}

type report struct {
	harness.Conditions
	Rows []row
}

func (r *report) Print(m *harness.Markdown) {
	m.Table("Fault | System | Errors in the first second | Later errors | Later p99 (ms) | Errors after the fault")
	for _, row := range r.Rows {
		m.Row("%s | %s | %d | %d of %d | %s | %d", row.Fault, row.System, row.Onset.Errors,
			row.During.Errors, row.During.Requests, harness.FormatNumber(row.During.P99Millis), row.After.Errors)
	}
}

func (b *benchmark) drawChart(rows []row) harness.LineChart {
	chart := harness.LineChart{Title: fmt.Sprintf("One of three nodes has a fault from 0 to %v", b.duration), XLabel: "seconds"}
	for _, config := range b.systems {
		chart.Labels = append(chart.Labels, config.Name)
	}
	for group := range slices.Chunk(rows, len(b.systems)) {
		failed := harness.Plot{Title: group[0].Fault + ": errors (%)"}
		latency := harness.Plot{Title: "p99 (ms, logarithmic)", IsLog: true}
		for _, row := range group {
			failed.Lines = append(failed.Lines, aggregate.Collect(row.Timeline, func(p period) float64 {
				return 100 * float64(p.Errors) / float64(max(p.Requests, 1))
			}))
			latency.Lines = append(latency.Lines, aggregate.Collect(row.Timeline, func(p period) float64 {
				return p.P99Millis
			}))
		}
		failed.X = aggregate.Collect(group[0].Timeline, func(p period) float64 { return p.Start })
		latency.X = failed.X
		chart.Plots = append(chart.Plots, failed, latency)
	}
	return chart
}
