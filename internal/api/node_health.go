package api

import "slices"

// SlowNode is a node that responds much later than the others. Requests avoid it.
type SlowNode struct {
	Node  string `json:"node"`
	Cause string `json:"cause"` // "disk", "cpu" or "link"
	// Stalled means that the node cannot acknowledge writes in time. It then counts as down, except for reads.
	Stalled bool `json:"stalled"`
}

// The kinds for processes that run but do not serve requests well.
var (
	nodeSlow = NewFindingKind(FindingKind{
		Code: "node_slow", Severity: SeverityDegraded, Label: "SLOW", Condition: "slow",
		Remedy: "check its disk, CPU and network",
	})
	Overloaded = NewFindingKind(FindingKind{
		Code: "overloaded", Severity: SeverityDegraded, Label: "OVERLOADED", Condition: "overloaded",
		Remedy: "reduce the load, or add capacity",
	})
	RequestsFailing = NewFindingKind(FindingKind{
		Code: "requests_failing", Severity: SeverityCritical, Label: "FAILING", Condition: "failing requests",
		Remedy: "fix the other findings first; then run 'unkai slow' and check its log",
	})
	ConnectionsFailing = NewFindingKind(FindingKind{
		Code: "connections_failing", Severity: SeverityCritical, Label: "FAILING", Condition: "rejecting connections",
		Remedy: "raise --max-connections or the limit on open files, or use smaller connection pools",
	})
)

// slowCauses holds the symptom and the remedy for each SlowNode.Cause.
var slowCauses = map[string]struct{ symptom, remedy string }{
	"disk": {"its disk is slow", "check the device and other load on it"},
	"cpu":  {"it lacks CPU time", "check its CPU limit and other load on its host"},
	"link": {"its link is slow or drops packets", "check the network and the MTU"},
}

// Finding returns the symptom and what to check.
func (n SlowNode) Finding() Finding {
	cause := slowCauses[n.Cause]
	if n.Stalled {
		cause.symptom = "it cannot acknowledge writes, because " + cause.symptom
	}
	return nodeSlow.About(NodeProcess(n.Node), "%s", cause.symptom).WithRemedy(cause.remedy)
}

// NodeHealth lists the nodes that run but do not serve requests well.
type NodeHealth struct {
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

// The facts for another node's overload or failures. That node's own findings have the details.
const (
	overloadedFact = "it gets more requests than it can serve"
	failingFact    = "requests of its clients fail"
)

// ListFindings returns a finding for each entry but GatewayProblems.
func (h *NodeHealth) ListFindings() (out []Finding) {
	for _, i := range h.Impaired {
		out = append(out, i.Finding())
	}
	for _, n := range h.Slow {
		out = append(out, n.Finding())
	}
	for _, id := range h.Overloaded {
		out = append(out, Overloaded.About(NodeProcess(id), overloadedFact))
	}
	for _, id := range h.Failing {
		out = append(out, RequestsFailing.About(NodeProcess(id), failingFact))
	}
	return out
}
