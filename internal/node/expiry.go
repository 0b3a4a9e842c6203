package node

import (
	"errors"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
)

// The sweeper finds expired items in the local store. One replica of each bucket expires them, by
// running a read that replaces the item with a tombstone on all replicas.

// countsKeys reports whether this node counts a bucket's keys for the namespace statistics.
func (s *clusterServices) countsKeys(b kv.Bucket) bool {
	return s.health.Peers().FirstUp(s.members.View().Route(b)) == s.id
}

// findExpiryLeader returns the node that expires the items of a bucket. It prefers the cluster's home zone or home
// node, as routers do when they choose a coordinator. If another node wrote the tombstone, the coordinator's next write
// of the key would need a prepare phase.
//
// The home node coordinates only strong keys, but the leader expires always-writable keys itself. If the cluster has
// such keys, the choice therefore ignores the home node, and expireKeys redirects the strong keys to their coordinator.
func (s *clusterServices) findExpiryLeader(b kv.Bucket) nodestate.Peer {
	top, view := s.members.View(), s.health.Peers()
	home := top.HomeOf(topology.Place{IsEventual: top.HasEventualKeys()})
	return view.Peer(view.Leader(top, home, top.Route(b), s.id))
}

func (s *clusterServices) shouldExpire(b kv.Bucket) bool { return s.findExpiryLeader(b).ID == s.id }

// isExpiryLeaderFull reports whether the node that expires the items of a bucket is full. That node
// lacks the items that it has rejected, so this node's sweeper then expires the overdue ones itself.
func (s *clusterServices) isExpiryLeaderFull(b kv.Bucket) bool { return s.findExpiryLeader(b).Full }

// expireKeys reads expired keys, which makes their coordinator replace them with tombstones.
func (n *instance) expireKeys(keys [][]byte) {
	var b kv.Batch
	for _, k := range keys {
		*b.Add() = kv.Op{Key: k, NoValue: true, NoSize: true, NoBump: true, Background: true}
	}
	n.inbound.local.Dispatch(&b)
	var redirected kv.Batch // For example, keys with another home zone
	for i := range b.Results {
		if errors.Is(b.Results[i].Err, coordinator.ErrNeedsCoordinator) {
			*redirected.Add() = b.Ops[i]
		}
	}
	redirected.Run(n.keys.Do)
}
