package bench

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// ComparisonResult is what a comparison found. Its JSON is read by scripts: names stay.
type ComparisonResult struct {
	Baseline     string        `json:"baseline"`
	Rounds       int           `json:"rounds"`
	Seconds      float64       `json:"seconds"` // of each measurement
	Ratios       []Ratio       `json:"ratios"`
	Measurements []Measurement `json:"measurements"`
}

// Ratio is how a contestant did in one respect under one scenario, divided by
// the baseline in the same round.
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

// respects are in what servers are compared.
var respects = []struct {
	name  string
	value func(*Measurement) float64
}{
	{"throughput", func(m *Measurement) float64 { return m.Throughput }},
	{"p50", func(m *Measurement) float64 { return m.P50 }},
	{"p99", func(m *Measurement) float64 { return m.P99 }},
	{"server_cpu", func(m *Measurement) float64 { return m.ServerCPU }},
}

// judge computes the ratios.
func (r *ComparisonResult) judge(c *Comparison) {
	for _, s := range c.Scenarios {
		for _, who := range c.Candidates {
			for _, respect := range respects {
				var all []float64
				for round := 1; round <= r.Rounds; round++ {
					base := r.find(round, s.Name, c.Baseline.Name)
					mine := r.find(round, s.Name, who.Name)
					if b := respect.value(base); b > 0 {
						all = append(all, respect.value(mine)/b)
					}
				}
				if len(all) == 0 {
					continue // not known on this system
				}
				ratio := Ratio{Scenario: s.Name, Server: who.Name, Metric: respect.name,
					Median: median(all), Min: slices.Min(all), Max: slices.Max(all)}
				ratio.aim(s.Targets[who.Name])
				r.Ratios = append(r.Ratios, ratio)
			}
		}
	}
}

// aim compares the median with the target.
func (r *Ratio) aim(t Target) {
	var reached bool
	switch {
	case r.Metric == "throughput" && t.MinThroughput > 0:
		r.Target, reached = fmt.Sprintf("≥ %.2f", t.MinThroughput), r.Median >= t.MinThroughput
	case r.Metric == "p99" && t.MaxP99 > 0:
		r.Target, reached = fmt.Sprintf("≤ %.2f", t.MaxP99), r.Median <= t.MaxP99
	case r.Metric == "server_cpu" && t.MaxCPU > 0:
		r.Target, reached = fmt.Sprintf("≤ %.2f", t.MaxCPU), r.Median <= t.MaxCPU
	default:
		return
	}
	r.TargetMet = &reached
}

func (r *ComparisonResult) find(round int, scenario, server string) *Measurement {
	for i := range r.Measurements {
		m := &r.Measurements[i]
		if m.Round == round && m.Scenario == scenario && m.Server == server {
			return m
		}
	}
	panic(fmt.Sprintf("bench: %s was not measured under %s in round %d", server, scenario, round))
}

// median is the middle of v, or the mean of the two in the middle.
func median(v []float64) float64 {
	v = slices.Clone(v)
	slices.SortFunc(v, cmp.Compare[float64])
	n := len(v)
	return (v[(n-1)/2] + v[n/2]) / 2
}

// WriteText writes the ratios for people.
func (r *ComparisonResult) WriteText(w io.Writer) error {
	t := &printer{Writer: tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)}
	t.printf("ratios to %s: median of %d rounds of %g s (lowest to highest)\n\n", r.Baseline, r.Rounds, r.Seconds)
	t.printf("scenario\tserver\tof\tratio\tspread\ttarget\t\n")
	for _, a := range r.Ratios {
		verdict := ""
		if a.TargetMet != nil {
			verdict = map[bool]string{true: "reached", false: "missed"}[*a.TargetMet]
		}
		t.printf("%s\t%s\t%s\t%.2f\t%.2f-%.2f\t%s\t%s\n", a.Scenario, a.Server, a.Metric, a.Median, a.Min, a.Max, a.Target, verdict)
	}
	t.printf("\nscenario\tserver\tper second\tp50 µs\tp99 µs\tserver CPU µs\tclient CPU µs\t(medians)\n")
	for _, row := range r.medians() {
		t.printf("%s\t%s\t%s\t%.0f\t%.0f\t%.2f\t%.2f\t%s\n", row.Scenario, row.Server, thousands(row.Throughput),
			row.P50, row.P99, row.ServerCPU, row.ClientCPU, row.Version)
	}
	if t.err != nil {
		return t.err
	}
	return t.Flush()
}

// medians are the absolute figures of each server under each scenario.
func (r *ComparisonResult) medians() (rows []Measurement) {
	for _, m := range r.Measurements {
		if m.Round != 1 {
			continue
		}
		of := func(value func(*Measurement) float64) float64 {
			var all []float64
			for round := 1; round <= r.Rounds; round++ {
				all = append(all, value(r.find(round, m.Scenario, m.Server)))
			}
			return median(all)
		}
		m.Throughput = of(func(m *Measurement) float64 { return m.Throughput })
		m.P50 = of(func(m *Measurement) float64 { return m.P50 })
		m.P99 = of(func(m *Measurement) float64 { return m.P99 })
		m.ServerCPU = of(func(m *Measurement) float64 { return m.ServerCPU })
		m.ClientCPU = of(func(m *Measurement) float64 { return m.ClientCPU })
		rows = append(rows, m)
	}
	return rows
}
