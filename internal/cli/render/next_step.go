package render

import (
	"cmp"
	"maps"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// NextStep formats the cluster's advice to the operator after a failure, which may be nil. The command has
// its own line, so that it can be copied.
func NextStep(step *api.NextStep) string {
	return formatStep(step, nil /* names */, "" /* indent */, true /* wrap */)
}

// formatStep shows names instead of node IDs in the step's text, but leaves the IDs in its command.
// step.GivesUp lists the nodes that the command treats as lost, and supplies the addresses that names lacks.
func formatStep(step *api.NextStep, names Names, indent string, wrap bool) string {
	if step == nil {
		return ""
	}
	all := Names{}
	for _, n := range step.GivesUp {
		all[n.Node] = humanize.Printable(n.Peer)
	}
	maps.Copy(all, names)
	// If the step has an alternative, Action and Fallback are the two parts of Text, and Command belongs to Fallback.
	text := indent + "next step: " + all.ReplaceIDs(humanize.Printable(cmp.Or(step.Action, step.Text)))
	if step.Fallback != "" {
		text += "\n  " + all.ReplaceIDs(humanize.Printable(step.Fallback))
	}
	if step.Command != "" {
		text += ":"
	}
	if wrap {
		text = Wrap(text, indent+"  ")
	}
	if step.Command != "" {
		text += "\n    " + humanize.Printable(step.Command)
	}
	return text + "\n"
}
