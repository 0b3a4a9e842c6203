package render

import (
	"fmt"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// Headline formats the root cause of a verdict and the availability of the keys, with names instead of node IDs.
func Headline(v *api.Verdict, names Names) string {
	if v.Availability == "" {
		return formatCause(v, names)
	}
	return formatCause(v, names) + "\n" + humanize.Printable(v.Availability)
}

func formatCause(v *api.Verdict, names Names) string {
	lines := []string{strings.ToUpper(string(v.Health)) + ": " + v.Headline}
	if v.Healthy {
		lines = append([]string{}, v.Summary...)
	}
	for i, line := range lines {
		lines[i] = names.ReplaceIDs(humanize.Printable(line))
	}
	return strings.Join(lines, "\n")
}

// maxConsequences is the number of consequences that the folded line names.
const maxConsequences = 2

// formatConsequences returns one line that stands for the findings with a cause, or "".
func formatConsequences(v *api.Verdict, names Names) string {
	if len(v.Consequences) == 0 {
		return ""
	}
	text := strings.Join(v.Consequences[:min(len(v.Consequences), maxConsequences)], "; ")
	if more := len(v.Consequences) - maxConsequences; more > 0 {
		text += fmt.Sprintf("; %d more (--all)", more)
	}
	return "as a result: " + names.ReplaceIDs(humanize.Printable(text))
}

// addSubjectNames returns names with those of the findings' nodes, for a node that cannot list the members.
func addSubjectNames(names Names, findings []api.Finding) Names {
	if names != nil {
		return names
	}
	var ids, addresses []string
	for _, f := range findings {
		if f.Subject.Kind == api.SubjectNode {
			ids, addresses = append(ids, f.Subject.ID), append(addresses, f.Subject.Name)
		}
	}
	return NewNames(ids, addresses)
}
