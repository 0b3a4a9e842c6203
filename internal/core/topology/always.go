package topology

import (
	"slices"

	"unkai"
)

// HasNamespaces reports whether there may be always writable keys.
func (t *Topology) HasNamespaces() bool { return t.lookup != nil }

// hasStrong reports whether there may be strong keys.
func (t *Topology) hasStrong() bool {
	return t.DefaultNamespace() == nil || slices.ContainsFunc(t.Namespaces, func(ns Namespace) bool { return t.Mode(&ns) == Strong })
}

// owes reports whether a node may have taken changes of always writable keys, while it was cut off,
// that nobody else has, and the job that runs does not give these up.
func (t *Topology) owes(id unkai.NodeID) bool {
	if j := t.Job; j != nil && j.GiveUpLost && j.Outcome == JobRunning && slices.Contains(j.Nodes, id) {
		return false
	}
	return t.HasEventualKeys()
}

// HasEventualKeys reports whether there may be always writable keys.
func (t *Topology) HasEventualKeys() bool {
	return slices.ContainsFunc(t.Namespaces, func(ns Namespace) bool { return t.Mode(&ns) == Eventual })
}

// HandoffPending are the nodes that others have taken the place of, and that stay members until they have
// handed over what they may have taken while they were cut off.
func (t *Topology) HandoffPending() []unkai.NodeID {
	if t.Job != nil || !t.HasEventualKeys() {
		return nil
	}
	return t.DrainedNodes()
}

// HasMixedModes reports whether there may be both strong and always writable keys.
func (t *Topology) HasMixedModes() bool {
	return t.hasStrong() && t.HasEventualKeys()
}

// anyone is who has to be alive for always writable keys: one node that stays.
func (t *Topology) anyone() group {
	g := group{need: 1}
	for _, n := range t.Nodes {
		if n.State != Leaving {
			g.seats = append(g.seats, n.Seat)
		}
	}
	return g
}

// IsEventual reports whether a key is.
func (t *Topology) IsEventual(key []byte) bool {
	return t.HasNamespaces() && t.Mode(t.Namespace(key)) == Eventual
}

// KeyQuorum is how many nodes are to tell what they know of a key, and how many are to hold a
// change of it, where it is always writable and so many can be reached.
func (t *Topology) KeyQuorum(key []byte) (r, w int) { return t.quorumOf(t.Namespace(key)) }

// MinWriteReplicas is how many of a bucket's present replicas are to hold a change of a strong key before
// it is answered, if its namespace asks for more than Route.Write does; else 0.
func (t *Topology) MinWriteReplicas(key []byte, r *Route) int {
	if !t.HasNamespaces() {
		return 0
	}
	ns := t.Namespace(key)
	if n := len(r.CurrentReplicas()); ns == nil || n < t.N || ns.W <= r.Write.Current.Required {
		return 0
	}
	return ns.W
}

// Fallbacks are nodes that take changes of a bucket's always writable keys while its replicas
// are away: the first ones of which ok is true, in an order that is the same everywhere.
func (t *Topology) Fallbacks(b unkai.Bucket, most int, ok func(unkai.NodeID) bool) (out []unkai.NodeID) {
	type candidate struct {
		id     unkai.NodeID
		weight uint64
	}
	var best []candidate
	members := t.Route(b).Members
	for _, n := range t.Nodes {
		if n.State == Recognised || slices.Contains(members, n.ID) {
			continue
		}
		c := candidate{n.ID, scatter(uint64(n.Seat)<<32 | uint64(b))}
		at := len(best)
		for at > 0 && best[at-1].weight > c.weight {
			at--
		}
		if at < most && ok(n.ID) {
			best = slices.Insert(best, at, c)
			best = best[:min(len(best), most)]
		}
	}
	for _, c := range best {
		out = append(out, c.id)
	}
	return out
}

// stampLevel is the level from which versions of always writable keys record their attempt and
// their time.
const stampLevel = 4

// SupportsVersionStamps reports whether every node can read causal.Version's Attempt and Clock.
func (t *Topology) SupportsVersionStamps() bool { return t.FeatureLevel() >= stampLevel }
