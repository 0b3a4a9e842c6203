package harness

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/base/sample"
)

// Markdown builds the text of a report.
type Markdown struct{ strings.Builder }

// Text adds a paragraph.
func (m *Markdown) Text(format string, args ...any) { fmt.Fprintf(m, "\n"+format+"\n", args...) }

// Table starts a table. Bars separate the columns of header.
func (m *Markdown) Table(header string) {
	m.Text("| %s |\n|---|%s", header, strings.Repeat("---|", strings.Count(header, "|")))
}

// Row adds a row to the table.
func (m *Markdown) Row(format string, args ...any) { fmt.Fprintf(m, "| "+format+" |\n", args...) }

// FormatRatio returns the ratio of two medians, with the lowest and highest ratio within a round.
// Unlike the median of the ratios, it agrees with the medians that a table shows.
func FormatRatio(v, base sample.Values) string {
	if base.Median() == 0 {
		return "–"
	}
	ratios := v.Divide(base)
	return fmt.Sprintf("%.2f (%.2f–%.2f)", v.Median()/base.Median(), slices.Min(ratios), slices.Max(ratios))
}
