package api

import (
	"cmp"
	"maps"
	"slices"
)

// Impairment is something that a running node cannot do. For example, the node cannot write to its data
// directory or open a new connection. Nodes send their impairments in heartbeats. See
// docs/decisions/health.md.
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

// Effect is what an Impairment means for the cluster.
type Effect string

// The effects, from most to least severe.
const (
	// EffectDown means that the node cannot serve. It counts as down.
	EffectDown Effect = "down"
	// EffectAtRisk means that the node serves now, but may not do so after a restart, a lost
	// connection or a topology change. It counts towards availability, but not towards fault tolerance.
	EffectAtRisk Effect = "at_risk"
	// EffectDegraded means that the node serves, but needs an operator's attention.
	EffectDegraded Effect = "degraded"
)

// rank is higher for a more severe effect.
func (e Effect) rank() int {
	return slices.Index([]Effect{EffectDegraded, EffectAtRisk, EffectDown}, e)
}

// ImpairedNodes returns the nodes that have an impairment with the given effect, sorted by ID.
func (h *NodeHealth) ImpairedNodes(effect Effect) (ids []string) {
	for _, i := range h.Impaired {
		if i.Effect == effect {
			ids = append(ids, i.Node)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ListImpairments merges the reports of all nodes, most severe first. Several nodes may report the
// same task of one node. The report of the lowest node ID is then kept.
func (c ClusterFaults) ListImpairments() (out []Impairment) {
	type subject struct{ node, task string }
	isListed := map[subject]bool{}
	for _, id := range slices.Sorted(maps.Keys(c)) {
		for _, i := range c[id].Impairments {
			if key := (subject{i.Node, i.Task}); !isListed[key] {
				isListed[key] = true
				out = append(out, i)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Impairment) int {
		return cmp.Or(cmp.Compare(b.Effect.rank(), a.Effect.rank()), cmp.Compare(a.Node, b.Node))
	})
	return out
}

// CanServe reports whether the node that has sent the report can serve.
// A report can also list impairments of peers, but those do not have EffectDown.
func (f StoreFaults) CanServe() bool {
	isDown := func(i Impairment) bool { return i.Effect == EffectDown }
	return f.Damage == "" && !slices.ContainsFunc(f.Impairments, isDown)
}
