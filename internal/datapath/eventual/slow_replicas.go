package eventual

import (
	"slices"

	"unkai"
)

func (c *Coordinator) isSlow(id unkai.NodeID) bool { return c.cfg.Slow != nil && c.cfg.Slow(id) }

func (c *Coordinator) isFastPeer(id unkai.NodeID) bool { return c.isLivePeer(id) && !c.isSlow(id) }

// mayCoordinate reports whether routers send operations to a node.
func (c *Coordinator) mayCoordinate(id unkai.NodeID) bool {
	return (id == c.cfg.Self || c.isLivePeer(id)) && !c.isSlow(id)
}

// canAvoid reports whether a node is slow, and the required number of other replicas are not.
func (t *task) canAvoid(id unkai.NodeID, required int) bool {
	c := t.batch.coord
	if !c.isSlow(id) || t.batch.allReplicas {
		return false
	}
	// Repair must reach a slow replica, and a migration its new replicas.
	if t.batch.repairOnly && (!t.route.Migrating || !slices.Contains(t.route.CurrentReplicas(), id)) {
		return false
	}
	for _, other := range t.route.CurrentReplicas() {
		if c.mayCoordinate(other) {
			required--
		}
	}
	return required <= 0
}

// shouldFetchFrom reports whether to read a replica's record. The local record alone may be stale, so
// two replicas must remain.
func (t *task) shouldFetchFrom(id unkai.NodeID) bool {
	return t.batch.coord.isLivePeer(id) && !t.canAvoid(id, max(t.readQuorum, 2))
}
