package render

import (
	"maps"

	"unkai/internal/api"
)

// NextStep formats a step, which may be nil. The command has its own line, so that it can be copied.
func NextStep(step *api.NextStep) string { return formatStep(step, nil, true) }

func formatStep(step *api.NextStep, names Names, wrap bool) string {
	if step == nil {
		return ""
	}
	all := Names{}
	for _, n := range step.GivesUp {
		all[n.Node] = Printable(n.Peer)
	}
	maps.Copy(all, names)
	text := "next step: " + all.ReplaceIDs(Printable(step.Text))
	if step.Command != "" {
		text += ":"
	}
	if wrap {
		text = Wrap(text, "  ")
	}
	if step.Command != "" {
		text += "\n    " + Printable(step.Command)
	}
	return text + "\n"
}

// formatStatusStep refers to the manual if a node of an earlier release has sent no step.
func formatStatusStep(s *api.Status, names Names, terminal bool) string {
	step := s.NextStep
	if step == nil && (s.Damage != "" || s.DataLoss != nil || s.FaultTolerance != nil && s.FaultTolerance.Unavailable > 0) {
		step = &api.NextStep{Text: "if this state persists, see docs/RECOVERY.md"}
	}
	return formatStep(step, names, terminal)
}

func describeKeptStore(path string) string {
	return "a replaced store on this node may hold keys that the cluster lacks; read them with 'unkai export --data " + path +
		"', and then delete that directory"
}
