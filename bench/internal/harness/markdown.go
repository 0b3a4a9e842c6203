package harness

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/system"
	"unkai/internal/base/sample"
)

// Markdown builds the text of a report.
type Markdown struct{ strings.Builder }

// Text adds a paragraph.
func (m *Markdown) Text(format string, args ...any) {
	fmt.Fprintf(&m.Builder, "\n"+format+"\n", args...)
}

// Table starts a table. Bars separate the columns of header.
func (m *Markdown) Table(header string) {
	m.Text("| %s |\n|---|%s", header, strings.Repeat("---|", strings.Count(header, "|")))
}

// Row adds a row to the table.
func (m *Markdown) Row(format string, args ...any) {
	fmt.Fprintf(&m.Builder, "| "+format+" |\n", args...)
}

// FormatRatio returns the ratio of two medians, with the lowest and highest ratio within a round.
// Unlike the median of the ratios, it agrees with the medians that a table shows.
func FormatRatio(v, base sample.Values) string {
	if base.Median() == 0 {
		return "–"
	}
	if len(v) == 1 {
		return fmt.Sprintf("%.2f", v[0]/base[0])
	}
	ratios := v.Divide(base)
	return fmt.Sprintf("%.2f (%.2f–%.2f)", v.Median()/base.Median(), slices.Min(ratios), slices.Max(ratios))
}

// FormatNumber rounds a non-negative x to three significant digits, and separates thousands.
func FormatNumber(x float64) string {
	if x < 99.95 {
		return fmt.Sprintf("%#.3g", x)
	}
	unit := math.Pow10(max(0, int(math.Log10(x))-2))
	text := fmt.Sprintf("%.0f", math.Round(x/unit)*unit)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// MedianColumns is the header of the cells that FormatMedians returns.
const MedianColumns = "Requests/s | p50 (ms) | p99 (ms) | CPU (µs)"

// FormatMedians returns the median throughput, latencies and CPU time of a server as table cells.
func (r Results) FormatMedians(server string) string {
	var cells []string
	for _, metric := range []func(system.Result) float64{
		system.Result.PerSecond,
		func(r system.Result) float64 { return r.P50.Seconds() * 1000 },
		func(r system.Result) float64 { return r.P99.Seconds() * 1000 },
		system.Result.CPUMicros,
	} {
		cells = append(cells, FormatNumber(aggregate.Collect(r[server], metric).Median()))
	}
	return strings.Join(cells, " | ")
}
