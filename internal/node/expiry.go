package node

import "unkai"

// isCoordinator reports whether this node is the first reachable replica of a bucket.
func (n *instance) isCoordinator(b unkai.Bucket) bool {
	for _, id := range n.members.Topology().Route(b).Members {
		if id == n.id {
			return true
		}
		if n.members.IsReachable(id) {
			return false
		}
	}
	return false
}

// shouldExpire reports whether this node expires the items of a bucket. It follows the cluster's home
// zone, because a tombstone from another node would cost the coordinator's next write a prepare.
func (n *instance) shouldExpire(b unkai.Bucket) bool {
	top := n.members.Topology()
	isUsable := func(id unkai.NodeID) bool { return n.members.IsReachable(id) && !n.health.CanSkip(id) }
	return top.CoordinatorInZone(top.HomeZone(nil), top.Route(b), isUsable) == n.id
}

// isCoordinatorFull reports whether the node that expires the items of a bucket is full. That node
// lacks the items that it has rejected.
func (n *instance) isCoordinatorFull(b unkai.Bucket) bool {
	top := n.members.Topology()
	return n.members.IsFull(top.CoordinatorInZone(top.HomeZone(nil), top.Route(b), n.members.IsReachable))
}

// expireKeys reads expired keys, which makes their coordinator replace them with tombstones.
func (n *instance) expireKeys(keys [][]byte) {
	var b unkai.Batch
	for _, k := range keys {
		*b.Add() = unkai.Op{Key: k, NoValue: true, NoSize: true, NoBump: true, Background: true}
	}
	for len(b.Results) < len(b.Ops) {
		n.inbound.local.Dispatch(&b)
	}
}
