package api

import "slices"

// SlowNode is a node that responds much later than the others. Requests avoid it.
type SlowNode struct {
	Node  string `json:"node"`
	Cause string `json:"cause"` // "disk", "cpu" or "link"
	// Stalled means that the node cannot acknowledge writes in time. It then counts as down.
	Stalled bool `json:"stalled"`
}

// Describe returns the symptom and what to check.
func (n SlowNode) Describe() string {
	text := map[string]string{
		"disk": "its disk is slow; check the device and other load on it",
		"cpu":  "it lacks CPU time; check its CPU limit and other load on its host",
		"link": "its link is slow or drops packets; check the network and the MTU",
	}[n.Cause]
	if n.Stalled {
		return "it cannot acknowledge writes, because " + text
	}
	return text
}

// NodeHealth lists the nodes that run but do not serve requests well.
type NodeHealth struct {
	// Impaired lists what running nodes cannot do, most severe first.
	Impaired []Impairment `json:"impaired,omitempty"`
	Slow     []SlowNode   `json:"slow,omitempty"`
	// Overloaded lists the nodes that get more requests than they can serve.
	Overloaded []string `json:"overloaded,omitempty"`
	// Failing lists the nodes whose clients' requests fail for another reason.
	Failing []string `json:"failing,omitempty"`
	// GatewayProblems describes the first gateways that are overloaded or fail requests.
	GatewayProblems []string `json:"gateway_problems,omitempty"`
}

// IsStalled reports whether a node is too slow to acknowledge writes.
func (h *NodeHealth) IsStalled(id string) bool {
	return slices.ContainsFunc(h.Slow, func(n SlowNode) bool { return n.Node == id && n.Stalled })
}

// NodeProblem is one entry of a NodeHealth, for operators.
type NodeProblem struct {
	Node  string
	Label string
	Text  string
}

// ListProblems describes each entry.
func (h *NodeHealth) ListProblems() (out []NodeProblem) {
	for _, i := range h.Impaired {
		out = append(out, NodeProblem{i.Node, i.Effect.Label(), i.Reason})
	}
	for _, n := range h.Slow {
		out = append(out, NodeProblem{n.Node, "SLOW", n.Describe()})
	}
	for _, id := range h.Overloaded {
		out = append(out, NodeProblem{id, "OVERLOADED", "it gets more requests than it can serve; 'unkai nodes' lists the busiest clients"})
	}
	for _, id := range h.Failing {
		out = append(out, NodeProblem{id, "FAILING", "requests of its clients fail; check its load and its log, and run 'unkai slow'"})
	}
	return out
}
