package node

import (
	"errors"

	"unkai"
	"unkai/internal/datapath/coordinator"
)

// The sweeper finds expired items in the local store. One replica of each bucket expires them, by
// running a read that replaces the item with a tombstone on all replicas.

// isCoordinator reports whether this node is the first reachable replica of a bucket. Only the namespace
// statistics use it. Expiration uses shouldExpire.
func (s *clusterServices) isCoordinator(b unkai.Bucket) bool {
	for _, id := range s.members.Topology().Route(b).Members {
		if id == s.id {
			return true
		}
		if s.members.IsReachable(id) {
			return false
		}
	}
	return false
}

// shouldExpire reports whether this node expires the items of a bucket. It follows the cluster's home
// zone, because a tombstone from another node would cost the coordinator's next write a prepare.
// The home zone is the zone whose replicas coordinate the keys (topology.NamespaceTable.HomeZone).
func (s *clusterServices) shouldExpire(b unkai.Bucket) bool {
	top := s.members.Topology()
	isUsable := func(id unkai.NodeID) bool { return s.members.IsReachable(id) && !s.health.CanSkip(id) }
	return top.CoordinatorInZone(top.HomeZone(nil), top.Route(b), isUsable) == s.id
}

// isCoordinatorFull reports whether the node that expires the items of a bucket is full. That node
// lacks the items that it has rejected, so this node's sweeper then expires the overdue ones itself.
func (s *clusterServices) isCoordinatorFull(b unkai.Bucket) bool {
	top := s.members.Topology()
	return s.members.IsFull(top.CoordinatorInZone(top.HomeZone(nil), top.Route(b), s.members.IsReachable))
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
	var redirected unkai.Batch // For example, keys with another home zone
	for i := range b.Results {
		if errors.Is(b.Results[i].Err, coordinator.ErrNeedsCoordinator) {
			*redirected.Add() = b.Ops[i]
		}
	}
	for len(redirected.Results) < len(redirected.Ops) {
		n.keys.Do(&redirected)
	}
}
