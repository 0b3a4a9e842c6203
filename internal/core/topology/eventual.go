package topology

import (
	"bytes"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// This file holds the topology's rules for always-writable keys, which identifiers call eventual. While the
// replicas of such a key are unreachable, other nodes accept its writes and hand them off later. Any node may
// therefore hold the only copy of a write. A drained node stays a member until it has handed off such writes.

// HasNamespaces reports whether any namespace exists. If none does, all keys are strong. The
// topology must be sealed.
func (t *NamespaceTable) HasNamespaces() bool { return t.lookup != nil }

// hasStrongKeys reports whether any key can be strong. Without a default namespace, some keys have no namespace, and
// those are strong.
func (t *NamespaceTable) hasStrongKeys() bool {
	isStrong := func(ns Namespace) bool { return t.Mode(&ns) == Strong }
	return t.DefaultNamespace() == nil || slices.ContainsFunc(t.Namespaces, isStrong)
}

// mayHaveUnreplicatedWrites reports whether node id may hold the only copy of writes to
// always-writable keys, accepted during a network partition. It returns false if the running job
// gives up that node's data.
func (t *Topology) mayHaveUnreplicatedWrites(id kv.NodeID) bool {
	if j := t.Job; j != nil && j.GiveUpLost && j.Outcome == JobRunning && slices.Contains(j.Nodes, id) {
		return false
	}
	return t.HasEventualKeys()
}

// HasEventualKeys reports whether any namespace is always-writable.
func (t *NamespaceTable) HasEventualKeys() bool {
	return slices.ContainsFunc(t.Namespaces, func(ns Namespace) bool { return t.Mode(&ns) == Eventual })
}

// MayHaveEventualRecords reports whether a namespace is always-writable or is changing its mode.
// Otherwise nodes need no hint store, and have nothing to hand off.
func (t *NamespaceTable) MayHaveEventualRecords() bool {
	return t.HasEventualKeys() || t.ChangingNamespace() != nil
}

// HandoffPending returns the drained nodes that remain members until they hand off any writes that
// they accepted during a network partition.
func (t *Topology) HandoffPending() []kv.NodeID {
	if t.Job != nil || !t.HasEventualKeys() {
		return nil
	}
	return t.DrainedNodes()
}

// RetiredNodes returns the retired nodes. A retired node is drained, but stays a member because it may store the
// only copy of some writes. No quorum includes it, so its absence is not a failure.
// Unlike HandoffPending, RetiredNodes also returns the nodes of earlier jobs while a job runs.
func (t *Topology) RetiredNodes() []kv.NodeID {
	if !t.HasEventualKeys() {
		return nil
	}
	isInJob := func(id kv.NodeID) bool { return t.Job != nil && slices.Contains(t.Job.Nodes, id) }
	return slices.DeleteFunc(t.DrainedNodes(), isInJob)
}

// HasMixedModes reports whether the cluster can have both strong and always-writable keys.
func (t *NamespaceTable) HasMixedModes() bool {
	return t.hasStrongKeys() && t.HasEventualKeys()
}

// eventualQuorumGroup returns the availability requirement of always-writable keys: any one node
// that is not leaving.
func (t *NodeTable) eventualQuorumGroup() quorumGroup {
	g := quorumGroup{required: 1}
	for _, n := range t.Nodes {
		if n.State != Leaving {
			g.seats = append(g.seats, n.Seat)
		}
	}
	return g
}

// IsEventual reports whether key is always-writable.
func (t *NamespaceTable) IsEventual(key []byte) bool {
	return t.HasNamespaces() && t.Mode(t.Namespace(key)) == Eventual
}

// KeyQuorum returns R and W for key. An always-writable key needs them only as far as that many
// nodes are reachable.
func (t *NamespaceTable) KeyQuorum(key []byte) (r, w int) { return t.QuorumOf(t.Namespace(key)) }

// MinWriteReplicas returns how many current replicas must store a write to a strong key before it
// is acknowledged, if the key's namespace requires more than Route.Write. Otherwise it returns 0.
// A bucket with fewer than N replicas uses majorities, so the namespace's W does not apply to it.
func (t *NamespaceTable) MinWriteReplicas(p Place) int {
	ns, r := p.Namespace, p.Route
	if ns == nil || len(r.CurrentReplicas()) < t.N || ns.W <= r.Write.Current.Required {
		return 0
	}
	return ns.W
}

// IsDrained reports whether a node has been removed, or is leaving and in no route. That holds for all
// DrainedNodes. It is cheap unless the node is leaving.
func (v *View) IsDrained(id kv.NodeID) bool {
	n, isMember := v.Node(id)
	if !isMember {
		return true
	}
	if n.State != Leaving {
		return false
	}
	return !slices.ContainsFunc(v.routes, func(r *Route) bool { return slices.Contains(r.Members, id) })
}

// Fallbacks returns up to limit nodes that stand in for the replicas of a bucket's always-writable keys (a sloppy
// quorum). They store hints when a write lacks W copies, and coordinate when no replica is usable. Fallbacks
// skips nodes for which isUsable is false.
// Rendezvous hashing makes every node compute the same order.
func (v *View) Fallbacks(b kv.Bucket, limit int, isUsable func(kv.NodeID) bool) (out []kv.NodeID) {
	type candidate struct {
		id   kv.NodeID
		rank uint64
	}
	var best []candidate
	members := v.Route(b).Members
	for _, n := range v.Nodes {
		// A Recognised node has joined the cluster, but holds no buckets.
		if n.State == Recognised || slices.Contains(members, n.ID) {
			continue
		}
		c := candidate{n.ID, wire.Mix64(uint64(n.Seat)<<32 | uint64(b))}
		pos := len(best)
		for pos > 0 && best[pos-1].rank > c.rank {
			pos--
		}
		if pos < limit && isUsable(n.ID) {
			best = slices.Insert(best, pos, c)
			best = best[:min(len(best), limit)]
		}
	}
	for _, c := range best {
		out = append(out, c.id)
	}
	return out
}

// ModesOfPrefix reports which consistency modes the keys with a prefix can have.
func (t *NamespaceTable) ModesOfPrefix(prefix []byte) (strong, eventual bool) {
	eventual = t.IsEventual(prefix)
	strong = !eventual
	for i := range t.Namespaces {
		if ns := &t.Namespaces[i]; bytes.HasPrefix(ns.Prefix, prefix) {
			strong = strong || t.Mode(ns) == Strong
			eventual = eventual || t.Mode(ns) == Eventual
		}
	}
	return strong, eventual
}

// LacksMostQuorums reports whether most strong keys are unreadable, so that their clients should use another
// process. A stricter rule would take every node of a large cluster out of service when a few buckets fail.
func (v *View) LacksMostQuorums(h *Health) bool {
	return v.hasStrongKeys() && 2*len(h.Reads.WithoutQuorum) > v.Buckets
}
