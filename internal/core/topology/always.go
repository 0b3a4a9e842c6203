package topology

import (
	"slices"

	"unkai"
)

// HasRegimes reports whether there may be always writable keys.
func (t *Topology) HasRegimes() bool { return t.lookup != nil }

// hasStrong reports whether there may be strong keys.
func (t *Topology) hasStrong() bool {
	return t.Others() == nil || slices.ContainsFunc(t.Namespaces, func(ns Namespace) bool { return t.Regime(&ns) == Strong })
}

// owes reports whether a node may have taken changes of always writable keys, while it was cut off,
// that nobody else has, and the job that runs does not give these up.
func (t *Topology) owes(id unkai.NodeID) bool {
	if j := t.Job; j != nil && j.GiveUp && j.Outcome == Running && slices.Contains(j.Nodes, id) {
		return false
	}
	return t.HasAlways()
}

// HasAlways reports whether there may be always writable keys.
func (t *Topology) HasAlways() bool {
	return slices.ContainsFunc(t.Namespaces, func(ns Namespace) bool { return t.Regime(&ns) == AlwaysWritable })
}

// Owing are the nodes that others have taken the place of, and that stay members until they have
// handed over what they may have taken while they were cut off.
func (t *Topology) Owing() []unkai.NodeID {
	if t.Job != nil || !t.HasAlways() {
		return nil
	}
	return t.Departing()
}

// Mixed reports whether there may be both strong and always writable keys.
func (t *Topology) Mixed() bool {
	return t.hasStrong() && t.HasAlways()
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

// AlwaysWritable reports whether a key is.
func (t *Topology) AlwaysWritable(key []byte) bool {
	return t.HasRegimes() && t.Regime(t.Namespace(key)) == AlwaysWritable
}

// Wanted is how many nodes are to tell what they know of a key, and how many are to hold a
// change of it, where it is always writable and so many can be reached.
func (t *Topology) Wanted(key []byte) (r, w int) { return t.quorumOf(t.Namespace(key)) }

// Holders is how many of a bucket's present replicas are to hold a change of a strong key before
// it is answered, if its namespace asks for more than Route.Write does; else 0.
func (t *Topology) Holders(key []byte, r *Route) int {
	if !t.HasRegimes() {
		return 0
	}
	ns := t.Namespace(key)
	if n := len(r.Present()); ns == nil || n < t.N || ns.W <= r.Write.Present.Need {
		return 0
	}
	return ns.W
}

// StandIns are nodes that take changes of a bucket's always writable keys while its replicas
// are away: the first ones of which ok is true, in an order that is the same everywhere.
func (t *Topology) StandIns(b unkai.Bucket, most int, ok func(unkai.NodeID) bool) (out []unkai.NodeID) {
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

// StampsVersions reports whether every node can read causal.Version's Attempt and Clock.
func (t *Topology) StampsVersions() bool { return t.Level() >= stampLevel }
