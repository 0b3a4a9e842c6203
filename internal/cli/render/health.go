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

// maxConsequences is the number of consequences that formatConsequences names. It only counts the others.
const maxConsequences = 2

// formatConsequences folds the consequences, which are the findings that another finding has caused, into one line.
// It returns "" if there are none.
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

// addSubjectNames returns names unless it is nil, as it is when the node cannot list the members. It then takes the
// names from the nodes that the findings are about.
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
