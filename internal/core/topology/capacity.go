package topology

import (
	"math"
	"slices"

	"unkai/internal/core/kv"
)

// This file estimates the buckets and the bytes that each node holds before, during and after a change. A Plan
// shows the result to the operator, and lists the nodes that would run out of space.

// NodeChange is the effect of a Plan on one node.
type NodeChange struct {
	Node                          kv.NodeID
	State                         NodeState // After the change
	Weight                        int       // After the change
	Zone                          string
	ReplicasBefore, ReplicasAfter int // Number of bucket replicas on the node
	NewReplicas                   int // Replicas that the node will receive
	// IdealAfter and IdealBefore are the replica counts that the node's weight implies.
	IdealAfter, IdealBefore float64
	// These fields are the logical size of keys and values. The peak occurs because outgoing
	// buckets are deleted last.
	BytesBefore, BytesPeak, BytesAfter int64
	// These fields are the store's size, extrapolated from its current size, or 0 if unknown.
	UsedBefore, UsedPeak, UsedAfter int64
}

// computeNodeChanges sets p.Nodes and p.NoSpace. after is the topology once all migrations have finished.
func (p *Plan) computeNodeChanges(before, after *Topology, loads []NodeLoad, size func(kv.Bucket) int64) {
	p.Nodes = make([]NodeChange, len(after.Nodes))
	bySeat := map[kv.Seat]*NodeChange{} // Never iterated, so the result is deterministic.
	for i, n := range after.Nodes {
		p.Nodes[i] = NodeChange{
			Node: n.ID, State: n.State, Weight: n.Weight, Zone: n.Zone, IdealAfter: after.idealReplicas(n),
		}
		if prev, ok := before.Node(n.ID); ok {
			p.Nodes[i].IdealBefore = before.idealReplicas(prev)
		}
		bySeat[n.Seat] = &p.Nodes[i]
	}
	for b := range after.ReplicaSets {
		old, updated := before.ReplicaSets[b].Replicas, after.ReplicaSets[b].Replicas
		bytes := size(kv.Bucket(b))
		for _, seat := range old {
			if s := bySeat[seat]; s != nil {
				s.ReplicasBefore++
				s.BytesBefore += bytes
				s.BytesPeak += bytes
			}
		}
		for _, seat := range updated {
			if s := bySeat[seat]; s != nil {
				s.ReplicasAfter++
				s.BytesAfter += bytes
			}
		}
		for _, seat := range subtractSeats(updated, old) {
			if s := bySeat[seat]; s != nil {
				s.NewReplicas++
				s.BytesPeak += bytes
			}
		}
	}
	p.estimateSpace(loads)
}

// estimateSpace sets each node's Used fields and lists the nodes that would run out of space.
func (p *Plan) estimateSpace(loads []NodeLoad) {
	for i := range p.Nodes {
		s := &p.Nodes[i]
		k := slices.IndexFunc(loads, func(l NodeLoad) bool { return l.Node == s.Node && l.Alive })
		if k < 0 {
			continue
		}
		l := loads[k]
		amplification := spaceAmplification(loads, k)
		// A node that has data but reports a Used of 0 does not know the size of its store, so its fields stay 0.
		if l.Used > 0 || l.Bytes == 0 {
			s.UsedBefore = l.Used
			s.UsedPeak = l.Used + int64(amplification*float64(s.BytesPeak-s.BytesBefore))
			s.UsedAfter = max(0, l.Used+int64(amplification*float64(s.BytesAfter-s.BytesBefore)))
		}
		growth := max(1, amplification) * float64(s.BytesPeak-s.BytesBefore) // Incoming data may not compress as well.
		receivesWhileFull := l.Full && s.NewReplicas > 0
		exceedsLimit := l.Limit > 0 && growth > 0 && float64(l.Used)+growth > float64(l.Limit)
		if receivesWhileFull || exceedsLimit {
			p.NoSpace = append(p.NoSpace, s.Node)
		}
	}
}

// spaceAmplification returns the ratio of store size to logical size for loads[index]. If that node
// holds too little data to measure, it returns the ratio over all nodes.
func spaceAmplification(loads []NodeLoad, index int) float64 {
	if l := loads[index]; l.Bytes >= minSampleBytes && l.Used > 0 {
		return float64(l.Used) / float64(l.Bytes)
	}
	used, bytes := int64(0), int64(0)
	for _, l := range loads {
		if l.Bytes >= minSampleBytes && l.Used > 0 {
			used += l.Used
			bytes += l.Bytes
		}
	}
	if bytes == 0 {
		return 1
	}
	return float64(used) / float64(bytes)
}

// idealReplicas returns how many replicas n should hold according to its weight. A node holds at
// most one replica of each bucket, and any excess is divided among the other nodes.
func (p *Placement) idealReplicas(n Node) float64 {
	if n.State != Attached {
		return 0
	}
	nodes := p.AttachedNodes()
	remaining, weight := p.Buckets*min(p.N, len(nodes)), 0
	for _, m := range nodes {
		weight += m.Weight
	}
	// The heaviest nodes reach the limit first.
	slices.SortFunc(nodes, func(a, b Node) int { return b.Weight - a.Weight })
	for _, m := range nodes {
		if remaining*m.Weight <= p.Buckets*weight {
			break
		}
		remaining -= p.Buckets
		weight -= m.Weight
	}
	return min(float64(p.Buckets), float64(remaining)*float64(n.Weight)/float64(weight))
}

// BucketCount counts the buckets of one node.
type BucketCount struct {
	Current int // Buckets of which it is a current replica
	Joining int // Incoming buckets, including queued ones
	Leaving int // Outgoing buckets for which it still accepts writes
	Ideal   float64
}

// BucketCounts returns the actual and ideal bucket counts of each node, in the order of p.Nodes.
func (p *Placement) BucketCounts() []BucketCount {
	out := make([]BucketCount, len(p.Nodes))
	bySeat := make([]*BucketCount, p.seatTableLen())
	for i, n := range p.Nodes {
		out[i].Ideal = p.idealReplicas(n)
		bySeat[n.Seat] = &out[i]
	}
	forEachSeat := func(seats []kv.Seat, f func(*BucketCount)) {
		for _, s := range seats {
			if bySeat[s] != nil {
				f(bySeat[s])
			}
		}
	}
	for b := range p.ReplicaSets {
		s := &p.ReplicaSets[b]
		forEachSeat(s.Replicas, func(c *BucketCount) { c.Current++ })
		forEachSeat(subtractSeats(slices.Concat(s.Joining, s.Queued), s.Replicas), func(c *BucketCount) { c.Joining++ })
		forEachSeat(subtractSeats(s.Leaving, s.Replicas), func(c *BucketCount) { c.Leaving++ })
	}
	return out
}

// EstimateBucketSizes returns a function that estimates a bucket's size in bytes. It assumes that a
// node's data is spread evenly over its buckets, and averages over the bucket's replicas.
func (p *Placement) EstimateBucketSizes(loads []NodeLoad) func(kv.Bucket) int64 {
	perBucket := make([]float64, p.seatTableLen()) // By seat: first the bucket count, then bytes per bucket or -1
	for b := range p.ReplicaSets {
		for _, seat := range p.ReplicaSets[b].Replicas {
			perBucket[seat]++
		}
	}
	for seat := range perBucket {
		n, ok := p.NodeBySeat(kv.Seat(seat))
		i := slices.IndexFunc(loads, func(l NodeLoad) bool { return l.Node == n.ID && l.Alive })
		if !ok || i < 0 || perBucket[seat] == 0 {
			perBucket[seat] = -1
			continue
		}
		perBucket[seat] = float64(loads[i].Bytes) / perBucket[seat]
	}
	return func(b kv.Bucket) int64 {
		sum, n := 0.0, 0
		for _, seat := range p.ReplicaSets[b].Replicas {
			if perBucket[seat] >= 0 {
				sum += perBucket[seat]
				n++
			}
		}
		return int64(math.Round(sum / float64(max(n, 1))))
	}
}
