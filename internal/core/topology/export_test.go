package topology

import "unkai/internal/core/kv"

// These methods abbreviate the changes that many tests make.

func (t *Topology) SetNamespace(prefix []byte, r, w int, now int64) (Topology, error) {
	return t.UpdateNamespace(prefix, NamespaceUpdate{R: r, W: w}, now)
}

func (t *Topology) SetSiblings(prefix []byte, all bool) (Topology, error) {
	return t.UpdateNamespace(prefix, NamespaceUpdate{Siblings: &all}, 0)
}

func (t *Topology) Detach(ids ...kv.NodeID) (Topology, error) {
	return t.applyChange(Change{Kind: KindDetach, Nodes: ids})
}
