package eventual

import (
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// Reads and writes do not wait for an optional replica ([nodestate.Replicas.Optional]). A read sends it no fetch, and
// the transport may drop a write's merge. Both turn to that replica if the required ones fail.
// Neither does so while the batch is draining, which means that it handles its last responses and sends nothing more.

// isFastPeer reports whether another node is up and not slow.
func (c *Coordinator) isFastPeer(id kv.NodeID) bool {
	return c.isLivePeer(id) && !c.cfg.Peers.Load().IsSlow(id)
}

// coordinates reports whether this node is the coordinator of the route's keys whose home is zone, and is not slow.
// zone is empty for keys without a home zone.
func (c *Coordinator) coordinates(top *topology.View, zone string, route *topology.Route) bool {
	view := c.cfg.Peers.Load()
	return view.Coordinator(top, topology.Home{Zone: zone}, route, nil) == c.cfg.Self && !view.IsSlow(c.cfg.Self)
}

// isOptional reports whether node id is slow, and the other replicas can supply the given number of copies without it.
// The members in failed supply no copy.
func (o *opState) isOptional(id kv.NodeID, copies int, failed quorum.Mask) bool {
	view := o.batch.coord.cfg.Peers.Load()
	if !view.IsSlow(id) || o.batch.purpose == forPrefixDelete {
		return false
	}
	// Repair must reach a slow replica, and a migration its new replicas.
	if o.batch.purpose == forRepair && (!o.route.Migrating || !slices.Contains(o.route.CurrentReplicas(), id)) {
		return false
	}
	i := slices.Index(o.route.Members, id) // A fallback node gets a hint only if copies are missing
	return i >= 0 && view.Replicas(o.route).OptionalForCopies(o.route, copies, failed).Has(i)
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
		o.sendMerge(id, causal.MergeWrite, kv.Watermark{})
	}
}

// minReadReplicas returns how many replicas must remain for a fetch to skip a slow one. The local record
// alone may be stale, so the minimum is two.
func (o *opState) minReadReplicas() int { return max(o.readQuorum, 2) }

// shouldFetchFrom reports whether to read a replica's record before any fetch has failed.
func (o *opState) shouldFetchFrom(id kv.NodeID) bool {
	return o.batch.coord.isLivePeer(id) && !o.isOptional(id, o.minReadReplicas(), 0)
}

// fetchSkippedIfNeeded fetches from the slow replicas if failed fetches leave too few others. It does
// nothing if a node has reported a newer topology, which restarts the operation.
func (o *opState) fetchSkippedIfNeeded() {
	if len(o.skipped) == 0 || o.newerEpoch != 0 || o.batch.draining {
		return
	}
	var failed quorum.Mask
	for _, req := range o.fetchResponses {
		if i := slices.Index(o.route.Members, req.to); i >= 0 && req.Status != replica.OK {
			failed = failed.With(i)
		}
	}
	isRequired := func(id kv.NodeID) bool { return !o.isOptional(id, o.minReadReplicas(), failed) }
	if slices.ContainsFunc(o.skipped, isRequired) {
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
