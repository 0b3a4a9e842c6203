package api

import (
	"cmp"
	"maps"
	"slices"
)

// Impairment is the encoding of a [Finding] that has an [Effect], in heartbeats and in [NodeHealth.Impaired]. That
// JSON predates findings and must not change. Health checks create only findings, which package health/finding
// converts to and from this form.
type Impairment struct {
	Node string `json:"node"`
	// Task is a stable name for what the node cannot do, such as "topology" or "repair".
	Task   string `json:"task"`
	Effect Effect `json:"effect"`
	// Reason gives the cause and, if there is one, the remedy.
	Reason string `json:"reason"`
	// Fact is Reason without the remedy. It is empty if Reason has none.
	Fact string `json:"fact,omitempty"`
	// Peer is the node that Node cannot reach, if the impairment concerns a link.
	Peer string `json:"peer,omitempty"`
	// Key is the key that Reason concerns, if any. /v1/status and /v1/nodes hide it from users who may not read
	// it, so Reason must not quote it.
	Key string `json:"key,omitempty"`
}

// Effect is what a [Finding] about a running node means for the quorums.
type Effect string

// The effects, from most to least severe.
const (
	// EffectDown means that the node cannot serve. It counts as down.
	EffectDown Effect = "down"
	// EffectAtRisk means that the node serves now, but may not do so after a restart, a lost
	// connection or a topology change. It counts towards availability, but not towards fault tolerance.
	EffectAtRisk Effect = "at_risk"
	// EffectDegraded means that the node counts fully.
	EffectDegraded Effect = "degraded"
)

// ListFindings merges the reports of all nodes, by subject. Several nodes may report the same task of one node. The
// report of the lowest node ID is then kept.
func (c ClusterFaults) ListFindings() (out []Finding) {
	for _, id := range slices.Sorted(maps.Keys(c)) {
		out = append(out, SubtractFindings(c[id].Findings, out)...)
	}
	slices.SortStableFunc(out, func(a, b Finding) int { return cmp.Compare(a.Subject.ID, b.Subject.ID) })
	return out
}

// SubtractFindings returns the entries of all whose subject and task are not in others.
func SubtractFindings(all, others []Finding) []Finding {
	return slices.DeleteFunc(slices.Clone(all), func(f Finding) bool {
		isSame := func(other Finding) bool { return other.Subject.Equals(f.Subject) && other.Task == f.Task }
		return slices.ContainsFunc(others, isSame)
	})
}

// CanServe reports whether the node that has sent the report can serve.
// A report can also have findings about peers, but those do not have EffectDown.
func (f StoreFaults) CanServe() bool {
	isDown := func(f Finding) bool { return f.Effect == EffectDown }
	return f.Damage == "" && !slices.ContainsFunc(f.Findings, isDown)
}
