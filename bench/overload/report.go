package main

import (
	"fmt"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
)

type row struct {
	System   string
	Capacity float64   // Requests per second of the closed-loop clients
	Timely   []float64 // Successes per second, for each of the factors
	Timeouts []int     // Attempts without a timely reply, after which a client reconnects
}

func (r row) percentages() []float64 {
	return aggregate.Collect(r.Timely, func(rate float64) float64 { return 100 * rate / max(r.Capacity, 1) })
}

// report has one step for each factor. The last step returns to half the capacity, to show whether a system
// recovers. The table marks it with "again", and the chart omits it.
type report struct {
	harness.Conditions
	Factors []float64 // The offered loads, relative to the capacity
	Rows    []row
}

func (r *report) Print(m *harness.Markdown) {
	m.Text("Timely successes at each offered load, in percent of the capacity.")
	header := "System | Capacity (requests/s)"
	for _, factor := range r.Factors {
		header += fmt.Sprintf(" | %v×", factor)
	}
	m.Table(header + " again")
	for _, row := range r.Rows {
		cells := harness.FormatNumber(row.Capacity)
		for _, percent := range row.percentages() {
			cells += fmt.Sprintf(" | %.0f", percent)
		}
		m.Row("%s | %s", row.System, cells)
	}
}

func (r *report) drawChart() harness.LineChart {
	rising := len(r.Factors) - 1
	chart := harness.LineChart{Title: "Requests that succeed within a second", XLabel: "offered load ÷ capacity"}
	relative := harness.Plot{Title: "Percent of the capacity", X: r.Factors[:rising]}
	absolute := harness.Plot{Title: "Per second", X: r.Factors[:rising]}
	for _, row := range r.Rows {
		chart.Labels = append(chart.Labels, row.System)
		relative.Lines = append(relative.Lines, row.percentages()[:rising])
		absolute.Lines = append(absolute.Lines, row.Timely[:rising])
	}
	chart.Plots = []harness.Plot{relative, absolute}
	return chart
}
