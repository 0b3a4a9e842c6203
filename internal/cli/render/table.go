package render

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"unkai/internal/base/humanize"
)

// Table formats rows in aligned columns.
type Table struct {
	text strings.Builder
	w    *tabwriter.Writer
}

// AddRow appends a row. It quotes strings that would break the layout.
func (t *Table) AddRow(cells ...any) {
	for i := range cells {
		if s, ok := cells[i].(string); ok {
			cells[i] = humanize.Printable(s)
		}
	}
	line := strings.TrimSuffix(strings.Repeat("%v\t", len(cells)), "\t") + "\n"
	_, _ = fmt.Fprintf(t.w, line, cells...) // Writes to memory cannot fail
}

// String flushes the table and returns its text.
func (t *Table) String() string {
	_ = t.w.Flush() // Writes to memory cannot fail
	return t.text.String()
}

// NewTable returns a table whose first row is header, if there is one.
func NewTable(header ...any) *Table {
	t := &Table{}
	t.w = tabwriter.NewWriter(&t.text, 0, 0, 2, ' ', 0)
	if len(header) > 0 {
		t.AddRow(header...)
	}
	return t
}

// Grid aligns rows in columns, the first leftAligned of them to the left. It truncates long cells,
// in place, except in the first column, and drops trailing columns that exceed width.
func Grid(rows [][]string, leftAligned, width int) string {
	const maxCell, gap = 16, 2
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			row[i] = humanize.Printable(cell)
			if i > 0 {
				row[i] = Truncate(row[i], maxCell)
			}
			widths[i] = max(widths[i], Width(row[i]))
		}
	}
	shown := 0
	total := -gap // No gap precedes the first column
	for _, w := range widths {
		total += gap + w
		if total > width && shown > 0 {
			break
		}
		shown++
	}
	var b strings.Builder
	for _, row := range rows {
		line := ""
		for i, cell := range row[:shown] {
			pad := strings.Repeat(" ", widths[i]-Width(cell))
			if i < leftAligned {
				line += cell + pad + "  "
			} else {
				line += pad + cell + "  "
			}
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return b.String()
}
