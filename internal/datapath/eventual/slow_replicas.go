package eventual

import (
	"slices"

	"unkai"
	"unkai/internal/datapath/replica"
)

// A slow node is reachable, but responds much later than the others (package slowness). Operations do not wait
// for it as long as enough other replicas remain.

func (c *Coordinator) isSlow(id unkai.NodeID) bool { return c.cfg.Slow != nil && c.cfg.Slow(id) }

func (c *Coordinator) isFastPeer(id unkai.NodeID) bool { return c.isLivePeer(id) && !c.isSlow(id) }

// mayCoordinate reports whether routers send operations to a node.
func (c *Coordinator) mayCoordinate(id unkai.NodeID) bool {
	return (id == c.cfg.Self || c.isLivePeer(id)) && !c.isSlow(id)
}

// canAvoid reports whether a node is slow, and the required number of other replicas are not.
func (o *opState) canAvoid(id unkai.NodeID, required int) bool {
	c := o.batch.coord
	if !c.isSlow(id) || o.batch.allReplicas {
		return false
	}
	// Repair must reach a slow replica, and a migration its new replicas.
	if o.batch.repairOnly && (!o.route.Migrating || !slices.Contains(o.route.CurrentReplicas(), id)) {
		return false
	}
	for _, other := range o.route.CurrentReplicas() {
		if c.mayCoordinate(other) {
			required--
		}
	}
	return required <= 0
}

// repeatDroppedMerges sends the record to the slow replicas whose optional merge has failed, usually because
// their connection was busy. The write needs them after all: a replica that appeared reachable has not
// confirmed it.
func (o *opState) repeatDroppedMerges() {
	o.needsSlowReplicas = true
	for _, id := range o.dropped {
		o.sendMerge(id, replica.MergeWrite, unkai.Watermark{})
	}
}

// shouldFetchFrom reports whether to read a replica's record. The local record alone may be stale, so
// two replicas must remain.
func (o *opState) shouldFetchFrom(id unkai.NodeID) bool {
	return o.batch.coord.isLivePeer(id) && !o.canAvoid(id, max(o.readQuorum, 2))
}
