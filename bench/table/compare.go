package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"unkai/bench/internal/harness"
	"unkai/internal/base/sample"
)

// comparison holds the parts of the output of unkai bench compare --json that the table shows.
type comparison struct {
	Baseline     string        `json:"baseline"`
	Rounds       int           `json:"rounds"`
	Seconds      float64       `json:"seconds"`
	Ratios       []ratio       `json:"ratios"`
	Measurements []measurement `json:"measurements"`
}

// ratio summarizes one metric of a server relative to the baseline in the same round.
type ratio struct {
	Scenario string  `json:"scenario"`
	Server   string  `json:"server"`
	Metric   string  `json:"of"`
	Median   float64 `json:"median"`
	Min      float64 `json:"min"`
	Max      float64 `json:"max"`
}

// measurement is the result of one server in one scenario and round.
type measurement struct {
	Round      int     `json:"round"` // Starts at 1
	Scenario   string  `json:"scenario"`
	Server     string  `json:"server"` // The baseline, or the name of one of Unkai's stores
	Version    string  `json:"version"`
	Throughput float64 `json:"operations_per_second"`
	P50Micros  float64 `json:"p50_us"`
	P99Micros  float64 `json:"p99_us"`
	CPUMicros  float64 `json:"server_cpu_us_per_operation"`
}

// convertComparison prints a row for each scenario and server, in the order of the first round.
func convertComparison(results []byte, out *harness.Markdown) error {
	var c comparison
	if err := json.Unmarshal(results, &c); err != nil {
		return err
	}
	if len(c.Measurements) == 0 {
		return errors.New("there are no measurements")
	}
	baseline := c.Measurements[0] // The first round starts with the baseline
	out.Text("Medians of %d rounds of %gs, with %s %s.", c.Rounds, c.Seconds, baseline.Server, baseline.Version)
	out.Table("Load | System | " + harness.MedianColumns + " | Throughput relative to " + c.Baseline)
	for _, m := range c.Measurements {
		if m.Round != 1 {
			continue
		}
		medians := c.formatMedians(m.Scenario, m.Server)
		if m.Server == c.Baseline {
			out.Row("%s | %s | %s | ", m.Scenario, m.Server, medians)
			continue
		}
		r, err := c.findThroughputRatio(m.Scenario, m.Server)
		if err != nil {
			return err
		}
		out.Row(" | Unkai, %s store | %s | %.2f (%.2f–%.2f)", m.Server, medians, r.Median, r.Min, r.Max)
	}
	return nil
}

// formatMedians returns the cells of harness.MedianColumns for a server in a scenario.
func (c *comparison) formatMedians(scenario, server string) string {
	var throughput, p50Millis, p99Millis, cpuMicros sample.Values
	for _, m := range c.Measurements {
		if m.Scenario == scenario && m.Server == server {
			throughput = append(throughput, m.Throughput)
			p50Millis = append(p50Millis, m.P50Micros/1000)
			p99Millis = append(p99Millis, m.P99Micros/1000)
			cpuMicros = append(cpuMicros, m.CPUMicros)
		}
	}
	return fmt.Sprintf("%s | %s | %s | %s",
		harness.FormatNumber(throughput.Median()),
		harness.FormatNumber(p50Millis.Median()),
		harness.FormatNumber(p99Millis.Median()),
		harness.FormatNumber(cpuMicros.Median()))
}

func (c *comparison) findThroughputRatio(scenario, server string) (ratio, error) {
	i := slices.IndexFunc(c.Ratios, func(r ratio) bool {
		return r.Scenario == scenario && r.Server == server && r.Metric == "throughput"
	})
	if i < 0 {
		return ratio{}, fmt.Errorf("server %q has no throughput ratio in scenario %q", server, scenario)
	}
	return c.Ratios[i], nil
}
