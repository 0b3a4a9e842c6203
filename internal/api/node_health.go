package api

import "slices"

// SlowNode is a node that responds much later than the others. Requests avoid it.
type SlowNode struct {
	Node  string `json:"node"`
	Cause string `json:"cause"` // "disk", "cpu" or "link"
	// Stalled means that the node cannot acknowledge writes in time. It then counts as down, except for reads.
	Stalled bool `json:"stalled"`
}

// NodeHealth describes the nodes that run but do not serve requests well. The JSON predates findings, so it has
// separate lists in their place, which finding.NewNodeHealth derives from Findings.
type NodeHealth struct {
	Findings []Finding `json:"-"`
	// Impaired lists what running nodes cannot do, most severe first.
	Impaired []Impairment `json:"impaired,omitempty"`
	Slow     []SlowNode   `json:"slow,omitempty"`
	// Overloaded lists the nodes that get more requests than they can serve.
	Overloaded []string `json:"overloaded,omitempty"`
	// Failing lists the nodes that keep failing their clients' requests or connections.
	Failing []string `json:"failing,omitempty"`
	// GatewayProblems describes the first findings about gateways, for programs that predate [Verdict].
	GatewayProblems []string `json:"gateway_problems,omitempty"`
}

// IsStalled reports whether a node is too slow to acknowledge writes.
func (h *NodeHealth) IsStalled(id string) bool {
	return slices.ContainsFunc(h.Slow, func(n SlowNode) bool { return n.Node == id && n.Stalled })
}

// ImpairedNodes returns the nodes that have an impairment with the given effect, sorted by ID.
func (h *NodeHealth) ImpairedNodes(effect Effect) (ids []string) {
	for _, i := range h.Impaired {
		if i.Effect == effect {
			ids = append(ids, i.Node)
		}
	}
	return slices.Compact(ids)
}
