package render

import (
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// Headline formats the summary of a verdict, with names instead of node IDs.
func Headline(v *api.Verdict, names Names) string {
	lines := make([]string, len(v.Summary))
	for i, line := range v.Summary {
		lines[i] = names.ReplaceIDs(humanize.Printable(line))
	}
	return strings.Join(lines, "\n")
}
