package topology

import (
	"slices"

	"unkai/internal/core/kv"
)

// IsRebuilding reports whether a queued or running migration restores a missing replica of any
// bucket. See IsRebuildingBucket.
//
// Such a copy is paced with a weaker latency goal, because a second failure could make keys unavailable;
// see docs/decisions/replication.md#pacing.
func (t *Topology) IsRebuilding(isUp func(kv.NodeID) bool) bool {
	isDown := t.seatIsDownFunc(isUp)
	return slices.ContainsFunc(t.ReplicaSets, func(s ReplicaSet) bool { return t.restoresReplica(&s, isDown) })
}

// IsRebuildingBucket reports whether a queued or running migration restores a missing replica of
// bucket b: the bucket will have more live replicas afterwards than it has now. Replicas that only a
// higher replication factor requires do not count as missing.
func (t *Topology) IsRebuildingBucket(b kv.Bucket, isUp func(kv.NodeID) bool) bool {
	return t.restoresReplica(&t.ReplicaSets[b], t.seatIsDownFunc(isUp))
}

func (t *JobTable) restoresReplica(s *ReplicaSet, isDown func(kv.Seat) bool) bool {
	after := max(countAlive(s.Joining, isDown), countAlive(s.Queued, isDown))
	if j := t.Job; j != nil && j.PrevReplicas > 0 {
		after = min(after, j.PrevReplicas)
	}
	return after > countAlive(s.Replicas, isDown)
}

// seatIsDownFunc returns a function that reports whether a seat is retired or its node is down.
func (t *NodeTable) seatIsDownFunc(isUp func(kv.NodeID) bool) func(kv.Seat) bool {
	up := make([]bool, t.seatTableLen())
	for i := range t.Nodes {
		up[t.Nodes[i].Seat] = isUp(t.Nodes[i].ID)
	}
	return func(seat kv.Seat) bool { return !up[seat] }
}
