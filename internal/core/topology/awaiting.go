package topology

import (
	"slices"

	"unkai/internal/core/kv"
)

// IsAwaitingReplicas reports whether a node does not yet provide its share of the redundancy: it
// holds no replica, is replacing another node, or is being refilled after it lost its data. A node
// that only receives additional buckets is not awaiting replicas.
//
// A node is a replacement if it is the second node of a replace job, which lists the old node first. It counts as being
// refilled if it receives a bucket that still lists a retired seat, even another node's.
func (t *Topology) IsAwaitingReplicas(id kv.NodeID) bool {
	node, ok := t.Node(id)
	isReplacement := t.Job != nil && t.Job.Kind == KindReplace && slices.Index(t.Job.Nodes, id) == 1
	if !ok || isReplacement {
		return true
	}
	holdsReplica := false
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		isCurrent := slices.Contains(s.Replicas, node.Seat)
		holdsReplica = holdsReplica || isCurrent
		isIncoming := slices.Contains(s.Joining, node.Seat) || slices.Contains(s.Queued, node.Seat)
		if isCurrent { // Writes need a quorum of the old set until it is released.
			isIncoming = len(s.Leaving) > 0 && !slices.Contains(s.Leaving, node.Seat)
		}
		if isIncoming && slices.Contains(t.Route(kv.Bucket(b)).Members, 0) { // 0 is a retired seat.
			return true
		}
	}
	return !holdsReplica
}
