package eventual

import (
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/datapath/replica"
)

// A slow node is reachable, but responds much later than the others (package slowness). Ordinary reads and writes
// do not wait for it as long as enough other replicas remain.
//
// A fetch reads a replica's record of a key, and a merge sends it this node's record. A write's merge to a slow
// replica is optional if enough others remain for W. It then fails at once if many calls to that node are in flight.
// A draining batch is processing its last responses, which must not trigger new requests.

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

// repeatDroppedMergesIfNeeded repeats the optional merges that have failed, if the write cannot reach W without
// them. An optional merge usually fails because the connection to the slow replica is busy.
func (o *opState) repeatDroppedMergesIfNeeded() {
	if len(o.dropped) == 0 || !o.mergesSent {
		return
	}
	expectedCopies := 1 + len(o.acked) // The local copy may not be durable yet
	if !o.mergesOverdue {
		expectedCopies += o.pendingMerges
	}
	if expectedCopies >= o.writeQuorum || !o.hasLocalWrite() || o.batch.draining {
		return
	}
	o.needsSlowReplicas = true
	targets := o.dropped
	o.dropped = nil
	for _, id := range targets {
		o.sendMerge(id, causal.MergeWrite, unkai.Watermark{})
	}
}

// minReadReplicas returns how many replicas must remain for a fetch to skip a slow one. The local record
// alone may be stale, so the minimum is two.
func (o *opState) minReadReplicas() int { return max(o.readQuorum, 2) }

// shouldFetchFrom reports whether to read a replica's record before any fetch has failed.
func (o *opState) shouldFetchFrom(id unkai.NodeID) bool {
	return o.batch.coord.isLivePeer(id) && !o.canAvoid(id, o.minReadReplicas())
}

// fetchSkippedIfNeeded fetches from the slow replicas if failed fetches leave too few others. It does
// nothing if a node has reported a newer topology, which restarts the operation.
func (o *opState) fetchSkippedIfNeeded() {
	if len(o.skipped) == 0 || o.newerEpoch != 0 || o.batch.draining {
		return
	}
	working := 0
	for _, id := range o.route.CurrentReplicas() {
		isFailure := func(req *request) bool { return req.to == id && req.Status != replica.OK }
		if o.batch.coord.mayCoordinate(id) && !slices.ContainsFunc(o.fetchResponses, isFailure) {
			working++
		}
	}
	if working < o.minReadReplicas() {
		o.fetchSkipped()
	}
}

// fetchSkipped fetches from the slow replicas that fetchFromPeers has skipped.
func (o *opState) fetchSkipped() {
	targets := o.skipped
	o.skipped = nil
	for _, id := range targets {
		o.batch.sendFetch(o, id)
	}
}
