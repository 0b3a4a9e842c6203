package bench

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/base/sample"
)

// ComparisonResult is the result of a Comparison. Scripts depend on its JSON keys.
type ComparisonResult struct {
	Baseline     string        `json:"baseline"`
	Rounds       int           `json:"rounds"`
	Seconds      float64       `json:"seconds"` // Duration of each measurement
	Ratios       []Ratio       `json:"ratios"`
	Measurements []Measurement `json:"measurements"`
}

// Ratio summarizes one metric of a candidate in one scenario, relative to the baseline in the same comparison round.
type Ratio struct {
	Scenario  string  `json:"scenario"`
	Server    string  `json:"server"`
	Metric    string  `json:"of"` // "throughput", "p50", "p99" or "server_cpu"
	Median    float64 `json:"median"`
	Min       float64 `json:"min"`
	Max       float64 `json:"max"`
	Target    string  `json:"target,omitempty"` // "≥ 0.80", "≤ 2.00"
	TargetMet *bool   `json:"reached,omitempty"`
}

var comparedMetrics = []struct {
	name  string
	value func(*Measurement) float64
}{
	{"throughput", func(m *Measurement) float64 { return m.Throughput }},
	{"p50", func(m *Measurement) float64 { return m.P50 }},
	{"p99", func(m *Measurement) float64 { return m.P99 }},
	{"server_cpu", func(m *Measurement) float64 { return m.ServerCPU }},
}

func (r *ComparisonResult) computeRatios(c *Comparison) {
	for _, s := range c.Scenarios {
		for _, spec := range c.Candidates {
			for _, metric := range comparedMetrics {
				base := r.collectRounds(s.Name, c.Baseline.Name, metric.value)
				samples := r.collectRounds(s.Name, spec.Name, metric.value).Divide(base)
				if len(samples) == 0 {
					continue // The metric is unavailable on this system
				}
				ratio := Ratio{Scenario: s.Name, Server: spec.Name, Metric: metric.name,
					Median: samples.Median(), Min: slices.Min(samples), Max: slices.Max(samples)}
				ratio.checkTarget(s.Targets[spec.Name])
				r.Ratios = append(r.Ratios, ratio)
			}
		}
	}
}

// checkTarget records whether the median meets t, if t has a bound for this metric.
func (r *Ratio) checkTarget(t Target) {
	var met bool
	switch {
	case r.Metric == "throughput" && t.MinThroughput > 0:
		r.Target, met = fmt.Sprintf("≥ %.2f", t.MinThroughput), r.Median >= t.MinThroughput
	case r.Metric == "p99" && t.MaxP99 > 0:
		r.Target, met = fmt.Sprintf("≤ %.2f", t.MaxP99), r.Median <= t.MaxP99
	case r.Metric == "server_cpu" && t.MaxCPU > 0:
		r.Target, met = fmt.Sprintf("≤ %.2f", t.MaxCPU), r.Median <= t.MaxCPU
	default:
		return
	}
	r.TargetMet = &met
}

// collectRounds returns one metric of a server in each comparison round of a scenario.
func (r *ComparisonResult) collectRounds(scenario, server string, metric func(*Measurement) float64) (v sample.Values) {
	for _, m := range r.Measurements {
		if m.Scenario == scenario && m.Server == server {
			v = append(v, metric(&m))
		}
	}
	return v
}

// Text returns the result as human-readable tables.
func (r *ComparisonResult) Text() string {
	t := new(strings.Builder)
	fmt.Fprintf(t, "ratios to %s: median of %d rounds of %g s (lowest to highest)\n\n", r.Baseline, r.Rounds, r.Seconds)
	fmt.Fprintf(t, "scenario\tserver\tof\tratio\tspread\ttarget\t\n")
	for _, ratio := range r.Ratios {
		status := ""
		if ratio.TargetMet != nil {
			status = map[bool]string{true: "reached", false: "missed"}[*ratio.TargetMet]
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%.2f\t%.2f-%.2f\t%s\t%s\n",
			ratio.Scenario, ratio.Server, ratio.Metric, ratio.Median, ratio.Min, ratio.Max, ratio.Target, status)
	}
	fmt.Fprintf(t, "\nscenario\tserver\tper second\tp50 µs\tp99 µs\tserver CPU µs\tclient CPU µs\t(medians)\n")
	for _, row := range r.medianMeasurements() {
		fmt.Fprintf(t, "%s\t%s\t%s\t%.0f\t%.0f\t%.2f\t%.2f\t%s\n",
			row.Scenario, row.Server, formatThousands(row.Throughput),
			row.P50, row.P99, row.ServerCPU, row.ClientCPU, row.Version)
	}
	return alignColumns(t.String())
}

// medianMeasurements returns one row for each scenario and server, with the medians of all comparison rounds.
func (r *ComparisonResult) medianMeasurements() (rows []Measurement) {
	for _, m := range r.Measurements {
		if m.Round != 1 {
			continue
		}
		medianOf := func(value func(*Measurement) float64) float64 {
			return r.collectRounds(m.Scenario, m.Server, value).Median()
		}
		m.Throughput = medianOf(func(m *Measurement) float64 { return m.Throughput })
		m.P50 = medianOf(func(m *Measurement) float64 { return m.P50 })
		m.P99 = medianOf(func(m *Measurement) float64 { return m.P99 })
		m.ServerCPU = medianOf(func(m *Measurement) float64 { return m.ServerCPU })
		m.ClientCPU = medianOf(func(m *Measurement) float64 { return m.ClientCPU })
		rows = append(rows, m)
	}
	return rows
}
