package stats

import (
	"unkai/internal/api"
	"unkai/internal/core/slowness"
)

// NodeHealth converts a health monitor's findings.
func NodeHealth(findings []slowness.Finding) (h api.NodeHealth) {
	for _, f := range findings {
		id := f.Node.String()
		if f.IsSlow() {
			h.Slow = append(h.Slow, api.SlowNode{Node: id, Cause: f.Cause.String(), Stalled: f.Stalled})
		}
		if f.Failing {
			h.Failing = append(h.Failing, id)
		}
	}
	return h
}
