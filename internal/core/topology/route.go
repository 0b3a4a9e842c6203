package topology

import (
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/quorum"
)

// Route is how one bucket is read and written under a topology.
type Route struct {
	// Epoch that calls for the bucket carry. It is not the topology's, so that a
	// change elsewhere stops nothing here.
	Epoch unkai.Epoch
	// ChangedEpoch is the epoch in which the set last changed: while it is on its way,
	// only what was accepted before that can do without the joining set.
	ChangedEpoch unkai.Epoch
	// Members are the present replica set in its order, and then those who are
	// only in the other one. A member that is nobody's present incarnation is 0.
	Members []unkai.NodeID
	// Read is how many are asked for the present value, Prepare who must promise,
	// Write who must accept.
	Read, Prepare, Write quorum.Rule
	// Migrating says that there is another set, which has to accept too (Write).
	// Joining says that it is the one to which the bucket is on its way.
	Migrating, Joining bool

	seats []unkai.Seat
}

// Route tells how a bucket is reached. The topology must be sealed.
func (t *Topology) Route(b unkai.Bucket) *Route { return t.routes[b] }

// CurrentReplicas are the members that are read from.
func (r *Route) CurrentReplicas() []unkai.NodeID { return r.Members[:r.Write.Current.Members.Count()] }

// HasSeat reports whether a seat belongs to those who accept for the bucket.
func (r *Route) HasSeat(s unkai.Seat) bool {
	for _, seat := range r.seats {
		if seat == s {
			return true
		}
	}
	return false
}

// IsChosen reports whether an item accepted under epoch e is certainly chosen when
// the members of equal hold that very ballot.
//
// What was accepted before the set last changed will be brought to the other set
// before that is read, or was; what was accepted since must be there already.
func (r *Route) IsChosen(e unkai.Epoch, equal quorum.Mask) bool {
	rule := r.Write
	if e < r.ChangedEpoch {
		rule.Joining = quorum.Group{}
	}
	return rule.IsMet(equal)
}

// Quorum is the effective N, R and W of keys outside of namespaces: with fewer attached nodes
// than N their number, with majorities if the keys are strong.
func (t *Topology) Quorum() (n, r, w int) {
	n = min(t.N, len(t.AttachedNodes()))
	if ns := t.DefaultNamespace(); ns != nil && t.Mode(ns) == Eventual {
		return n, min(n, ns.R), min(n, ns.W)
	}
	r, w = t.needs(n)
	return n, r, w
}

// needs is R and W of a replica set of n. One that is smaller, or larger while N changes, has
// majorities.
func (t *Topology) needs(n int) (r, w int) {
	if n == t.N {
		return t.R, t.W
	}
	return n/2 + 1, n/2 + 1
}

// Seal says what is wrong with a topology, or makes it ready to be asked for
// routes, and to be sent. Nobody may change it afterwards. What it has in common with
// the one it was made of is neither looked at nor made again.
func (t *Topology) Seal() error {
	head, err := t.encodeHead()
	if err != nil {
		return fmt.Errorf("topology of epoch %d: %w", t.Epoch, err)
	}
	was := t.was
	if was == nil || len(was.sets) != len(t.ReplicaSets) || was.epoch > t.Epoch || was.seats > t.MaxSeat {
		return t.sealAs(head, nil, nil)
	}
	return t.sealAs(head, was, t.differ(was.sets))
}

// seal is what a topology has once it is sealed, and what it is made of: so that the one
// after it need not make it again.
type seal struct {
	epoch, fence unkai.Epoch
	seats        unkai.Seat
	n, r, w      int
	nodes        []Node
	sets         []ReplicaSet
	routes       []*Route
	head         []byte // all but the sets, encoded
	ofSets, sum  uint64 // checksums
}

// sealAs seals a topology that is like a sealed one, but for these buckets; or, without
// one, like none.
func (t *Topology) sealAs(head []byte, was *seal, changed []unkai.Bucket) error {
	err := t.validate()
	if err == nil {
		err = t.validSets(was, changed)
	}
	if err != nil {
		return fmt.Errorf("topology of epoch %d: %w", t.Epoch, err)
	}
	ofSets := t.route(was, changed)
	t.lookup = newLookup(t.Namespaces)
	t.was, t.seal = nil, &seal{
		t.Epoch, t.fence(), t.MaxSeat, t.N, t.R, t.W, t.Nodes, t.ReplicaSets, t.routes,
		head, ofSets, scatter(sumHead(head) ^ ofSets),
	}
	return nil
}

// route makes the routes, and the sum of all sets. Buckets with the same set share a route,
// and so do topologies that differ elsewhere.
func (t *Topology) route(was *seal, changed []unkai.Bucket) (sum uint64) {
	r := router{Topology: t, nodes: make([]unkai.NodeID, int(t.MaxSeat)+1), made: map[uint64]int{}}
	for _, n := range t.Nodes {
		r.nodes[n.Seat] = n.ID
	}
	if was == nil || !t.routesLike(was) {
		t.routes = make([]*Route, t.Buckets)
		for b := range t.ReplicaSets {
			h := t.ReplicaSets[b].hash()
			t.routes[b] = r.of(b, h)
			sum += sumOf(b, h)
		}
		return sum
	}
	t.routes, sum = slices.Clone(was.routes), was.ofSets
	for _, b := range changed {
		h := t.ReplicaSets[b].hash()
		t.routes[b] = r.of(int(b), h)
		sum += sumOf(int(b), h) - sumOf(int(b), was.sets[b].hash())
	}
	return sum
}

// fence is the last epoch that all buckets had to be in.
func (t *Topology) fence() unkai.Epoch { return max(t.FlushEpoch, t.ModeEpoch) }

// routesLike reports whether the same set has the same route under both.
func (t *Topology) routesLike(was *seal) bool {
	return t.fence() == was.fence && t.N == was.n && t.R == was.r && t.W == was.w &&
		slices.EqualFunc(t.Nodes, was.nodes, func(a, b Node) bool { return a.ID == b.ID && a.Seat == b.Seat })
}

// router makes routes.
type router struct {
	*Topology
	nodes []unkai.NodeID // by seat
	made  map[uint64]int // the bucket for which one was made, by the hash of its set
}

// of is the route of a bucket, with the hash of its set.
func (r *router) of(b int, h uint64) *Route {
	s := &r.ReplicaSets[b]
	if at, ok := r.made[h]; ok {
		if r.ReplicaSets[at].equal(s) {
			return r.routes[at]
		}
	} else {
		r.made[h] = b
	}
	return r.make(s)
}

func (r *router) make(s *ReplicaSet) *Route {
	other := s.Joining
	if len(other) == 0 {
		other = s.Leaving // there are not both
	}
	out := &Route{Epoch: max(s.Epoch, r.fence()), ChangedEpoch: s.Epoch, Migrating: len(other) > 0, Joining: len(s.Joining) > 0, seats: s.Replicas}
	present := quorum.FirstN(len(s.Replicas))
	var joining quorum.Mask
	for _, seat := range other {
		at := slices.Index(out.seats, seat)
		if at < 0 {
			at = len(out.seats)
			out.seats = append(slices.Clip(out.seats), seat)
		}
		joining = joining.With(at)
	}
	out.Members = make([]unkai.NodeID, len(out.seats))
	for i, seat := range out.seats {
		out.Members[i] = r.nodes[seat]
	}
	n := len(s.Replicas)
	read, write := r.needs(n)
	out.Read = quorum.Rule{Current: quorum.Group{Members: present, Required: read}}
	out.Prepare = quorum.Rule{Current: quorum.Group{Members: present, Required: n - write + 1}}
	out.Write = quorum.Rule{Current: quorum.Group{Members: present, Required: write}}
	if out.Migrating {
		_, write := r.needs(len(other))
		out.Write.Joining = quorum.Group{Members: joining, Required: write}
		if out.Joining {
			// What W of the joining set have accepted counts as chosen once the bucket has
			// switched: who proposes now must have heard of it.
			out.Prepare.Joining = quorum.Group{Members: joining, Required: len(other) - write + 1}
		}
	}
	return out
}
