package topology

import (
	"math"
	"slices"

	"unkai"
)

// NodeChange is what a plan means for a node.
type NodeChange struct {
	Node                          unkai.NodeID
	State                         NodeState // afterwards
	Weight                        int       // afterwards
	Zone                          string
	ReplicasBefore, ReplicasAfter int // replicas
	NewReplicas                   int // those that it does not hold yet
	// IdealAfter is how many replicas a node of its weight should hold afterwards, and
	// IdealBefore before.
	IdealAfter, IdealBefore float64
	// Bytes of keys and values before and after it, and the most that it holds meanwhile:
	// what leaves is dropped last.
	BytesBefore, BytesPeak, BytesAfter int64
	// Used is what its store takes for them, by what it takes now; 0: nobody knows.
	UsedBefore, UsedPeak, UsedAfter int64
}

func (p *Plan) shares(before, after *Topology, loads []NodeLoad, size func(unkai.Bucket) int64) {
	p.Nodes = make([]NodeChange, len(after.Nodes))
	at := map[unkai.Seat]*NodeChange{} // for looking up only
	for i, n := range after.Nodes {
		p.Nodes[i] = NodeChange{Node: n.ID, State: n.State, Weight: n.Weight, Zone: n.Zone, IdealAfter: after.ideal(n)}
		if was, ok := before.Node(n.ID); ok {
			p.Nodes[i].IdealBefore = before.ideal(was)
		}
		at[n.Seat] = &p.Nodes[i]
	}
	for b := range after.ReplicaSets {
		old, now := before.ReplicaSets[b].Replicas, after.ReplicaSets[b].Replicas
		bytes := size(unkai.Bucket(b))
		for _, seat := range old {
			if s := at[seat]; s != nil {
				s.ReplicasBefore++
				s.BytesBefore, s.BytesPeak = s.BytesBefore+bytes, s.BytesPeak+bytes
			}
		}
		for _, seat := range now {
			if s := at[seat]; s != nil {
				s.ReplicasAfter++
				s.BytesAfter += bytes
			}
		}
		for _, seat := range without(now, old) {
			if s := at[seat]; s != nil {
				s.NewReplicas++
				s.BytesPeak += bytes
			}
		}
	}
	p.store(loads)
}

// store says what the stores take for what the nodes hold, and which have too little room.
func (p *Plan) store(loads []NodeLoad) {
	for i := range p.Nodes {
		s := &p.Nodes[i]
		k := slices.IndexFunc(loads, func(l NodeLoad) bool { return l.Node == s.Node && l.Alive })
		if k < 0 {
			continue
		}
		l, each := loads[k], spaceAmplification(loads, k)
		if l.Used > 0 || l.Bytes == 0 {
			s.UsedBefore = l.Used
			s.UsedPeak = l.Used + int64(each*float64(s.BytesPeak-s.BytesBefore))
			s.UsedAfter = max(0, l.Used+int64(each*float64(s.BytesAfter-s.BytesBefore)))
		}
		gains := max(1, each) * float64(s.BytesPeak-s.BytesBefore) // or what is compressed might not be so well there
		if l.Full && s.NewReplicas > 0 || l.Limit > 0 && gains > 0 && float64(l.Used)+gains > float64(l.Limit) {
			p.NoSpace = append(p.NoSpace, s.Node)
		}
	}
}

// spaceAmplification is how many bytes a node's store takes for a byte of keys and values, or all
// stores if it holds too little to tell.
func spaceAmplification(loads []NodeLoad, of int) float64 {
	if l := loads[of]; l.Bytes >= telling && l.Used > 0 {
		return float64(l.Used) / float64(l.Bytes)
	}
	used, bytes := int64(0), int64(0)
	for _, l := range loads {
		if l.Bytes >= telling && l.Used > 0 {
			used, bytes = used+l.Used, bytes+l.Bytes
		}
	}
	if bytes == 0 {
		return 1
	}
	return float64(used) / float64(bytes)
}

// ideal is how many replicas a node should hold, by its weight. Nobody can hold
// more than one of each bucket, and what is more goes to the others.
func (t *Topology) ideal(n Node) float64 {
	nodes := t.AttachedNodes()
	left := float64(t.Buckets * min(t.N, len(nodes)))
	if n.State != Attached {
		return 0
	}
	full := make([]bool, len(nodes))
	for {
		weight, more := 0, false
		for i, m := range nodes {
			if !full[i] {
				weight += m.Weight
			}
		}
		for i, m := range nodes {
			if !full[i] && left*float64(m.Weight) > float64(t.Buckets*weight) {
				full[i], more = true, true
				if m.ID == n.ID {
					return float64(t.Buckets)
				}
			}
		}
		if !more {
			return left * float64(n.Weight) / float64(weight)
		}
		left = float64(t.Buckets * min(t.N, len(nodes)))
		for _, f := range full {
			if f {
				left -= float64(t.Buckets)
			}
		}
	}
}

// BucketCount is how many buckets a node holds.
type BucketCount struct {
	Current int // of which it is a replica
	Joining int // that come to it, or will when their turn has come
	Leaving int // that it has given away and still writes
	Ideal   float64
}

// BucketCounts are what each node holds, and should by its weight.
func (t *Topology) BucketCounts() []BucketCount {
	out := make([]BucketCount, len(t.Nodes))
	at := make([]*BucketCount, t.MaxSeat+1)
	for i, n := range t.Nodes {
		out[i].Ideal = t.ideal(n)
		at[n.Seat] = &out[i]
	}
	each := func(seats []unkai.Seat, f func(*BucketCount)) {
		for _, s := range seats {
			if at[s] != nil {
				f(at[s])
			}
		}
	}
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		each(s.Replicas, func(h *BucketCount) { h.Current++ })
		each(without(slices.Concat(s.Joining, s.Queued), s.Replicas), func(h *BucketCount) { h.Joining++ })
		each(without(s.Leaving, s.Replicas), func(h *BucketCount) { h.Leaving++ })
	}
	return out
}

// EstimateBucketSizes estimates what each bucket holds: a node's bytes are spread over its
// buckets evenly, and what its replicas say of a bucket is averaged.
func (t *Topology) EstimateBucketSizes(loads []NodeLoad) func(unkai.Bucket) int64 {
	each := make([]float64, t.MaxSeat+1) // bytes of one bucket, by seat
	for b := range t.ReplicaSets {
		for _, seat := range t.ReplicaSets[b].Replicas {
			each[seat]++
		}
	}
	for seat := range each {
		n, ok := t.NodeBySeat(unkai.Seat(seat))
		i := slices.IndexFunc(loads, func(l NodeLoad) bool { return l.Node == n.ID && l.Alive })
		if !ok || i < 0 || each[seat] == 0 {
			each[seat] = -1
			continue
		}
		each[seat] = float64(loads[i].Bytes) / each[seat]
	}
	return func(b unkai.Bucket) int64 {
		sum, n := 0.0, 0
		for _, seat := range t.ReplicaSets[b].Replicas {
			if each[seat] >= 0 {
				sum += each[seat]
				n++
			}
		}
		return int64(math.Round(sum / float64(max(n, 1))))
	}
}
