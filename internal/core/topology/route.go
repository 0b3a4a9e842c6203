package topology

import (
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
)

// This file derives the routes from the replica sets. A route has the node IDs and the quorum rules that a request
// needs. Seal computes all routes once per topology. A quorum.Mask selects members by their index in Route.Members.
//
// During a migration, Route.Write.Joining holds the joining set, and after the switch the leaving set. Writes need
// the leaving set because old replicas that have missed the switch could otherwise serve a stale value. See
// docs/decisions/replication.md#bucket-migration.

// Route holds the replicas and quorum rules of one bucket under one topology.
type Route struct {
	// Epoch is sent with requests for the bucket. It is not the topology's epoch, so that a change
	// to other buckets does not disturb this one. A stored topology can have retired a seat without
	// raising it. A node must therefore also check that it is one of the Members.
	Epoch kv.Epoch
	// ChangedEpoch is the bucket's ReplicaSet.Epoch, which a flush does not raise. During a migration, only values
	// accepted before it can be chosen without the other set.
	ChangedEpoch kv.Epoch
	// Members lists the current replicas in order, followed by the nodes that are only in the
	// joining or leaving set. A retired seat appears as 0.
	Members []kv.NodeID
	// Read, Prepare and Write are the quorum rules for reads, Paxos phase 1 and Paxos phase 2.
	// Read does not decide whether a read may return a value. IsChosen does, with the rule Write.
	Read, Prepare, Write quorum.Rule
	// Migrating is true if a second set must also accept writes. Joining is true if that set is the
	// migration's target rather than its source.
	Migrating, Joining bool
}

// Route returns the route of bucket b. The topology must be sealed.
func (v *View) Route(b kv.Bucket) *Route { return v.routes[b] }

// CurrentReplicas returns the members that serve reads.
func (r *Route) CurrentReplicas() []kv.NodeID { return r.Members[:r.Write.Current.Members.Count()] }

// IsChosen reports whether a value accepted in epoch e is certainly chosen, given the members that
// hold exactly its ballot.
//
// A value accepted before the set last changed is copied to the other set before that set serves
// reads. A value accepted later must already be on a quorum of both sets.
func (r *Route) IsChosen(e kv.Epoch, matching quorum.Mask) bool {
	rule := r.Write
	if e < r.ChangedEpoch {
		rule.Joining = quorum.Group{}
	}
	return rule.IsMet(matching)
}

// Quorum returns the effective N, R and W of keys that match no namespace prefix. With fewer than N
// attached nodes, N is the number of nodes and strong keys use majorities.
func (v *View) Quorum() (n, r, w int) {
	n = min(v.N, len(v.AttachedNodes()))
	if ns := v.DefaultNamespace(); ns != nil && v.Mode(ns) == Eventual {
		return n, min(n, ns.R), min(n, ns.W)
	}
	r, w = v.quorumSizes(n)
	return n, r, w
}

// quorumSizes returns R and W for a replica set of size n. A set that is smaller than N, or larger
// while N changes, uses majorities.
func (t *NamespaceTable) quorumSizes(n int) (r, w int) {
	if n == t.N {
		return t.R, t.W
	}
	return n/2 + 1, n/2 + 1
}

// Seal validates the topology and computes its routes and digest. The topology must not be modified
// afterwards. Seal skips the replica sets that are unchanged from the topology's predecessor.
func (t *Topology) Seal() error {
	head, err := t.encodeHead()
	if err != nil {
		return fmt.Errorf("topology of epoch %d: %w", t.Epoch, err)
	}
	prev := t.prevSeal
	if prev == nil || len(prev.sets) != len(t.ReplicaSets) || prev.epoch > t.Epoch || prev.maxSeat > t.MaxSeat {
		return t.sealFrom(head, nil, nil)
	}
	return t.sealFrom(head, prev, t.changedBuckets(prev.sets))
}

// sealState holds the results and inputs of Seal, so that the next topology can be sealed
// incrementally.
type sealState struct {
	epoch, minRouteEpoch kv.Epoch
	maxSeat              kv.Seat
	n, r, w              int
	nodes                []Node
	sets                 []ReplicaSet
	routes               []*Route
	head                 []byte // Encoding of everything except the replica sets
	setsDigest           uint64 // Sum of bucketDigest over all buckets
}

// sealFrom seals a topology whose replica sets differ from those of prev only in the changed buckets. If prev is
// nil, it processes all buckets.
func (t *Topology) sealFrom(head []byte, prev *sealState, changed []kv.Bucket) error {
	err := t.validate()
	if err == nil {
		err = t.validateSets(prev, changed)
	}
	if err != nil {
		return fmt.Errorf("topology of epoch %d: %w", t.Epoch, err)
	}
	setsDigest := t.buildRoutes(prev, changed)
	t.lookup = newNamespaceLookup(t.Namespaces)
	t.flushIndex = newFlushIndex(t.FlushedPrefixes)
	t.digest = wire.Mix64(hashHead(head) ^ setsDigest)
	t.prevSeal = nil
	t.seal = &sealState{
		epoch:         t.Epoch,
		minRouteEpoch: t.minRouteEpoch(),
		maxSeat:       t.MaxSeat,
		n:             t.N,
		r:             t.R,
		w:             t.W,
		nodes:         t.Nodes,
		sets:          t.ReplicaSets,
		routes:        t.routes,
		head:          head,
		setsDigest:    setsDigest,
	}
	return nil
}

// buildRoutes sets p.routes and returns the digest of all replica sets. Buckets with equal sets
// share one Route, and unchanged buckets share theirs with prev.
func (p *Placement) buildRoutes(prev *sealState, changed []kv.Bucket) (digest uint64) {
	r := routeBuilder{Placement: p, nodes: make([]kv.NodeID, p.seatTableLen()), bucketByHash: map[uint64]int{}}
	for _, n := range p.Nodes {
		r.nodes[n.Seat] = n.ID
	}
	if prev == nil || !p.canReuseRoutes(prev) {
		p.routes = make([]*Route, p.Buckets)
		for b := range p.ReplicaSets {
			h := p.ReplicaSets[b].hash()
			p.routes[b] = r.routeFor(b, h)
			digest += bucketDigest(b, h)
		}
		return digest
	}
	p.routes, digest = slices.Clone(prev.routes), prev.setsDigest
	for _, b := range changed {
		h := p.ReplicaSets[b].hash()
		p.routes[b] = r.routeFor(int(b), h)
		digest += bucketDigest(int(b), h) - bucketDigest(int(b), prev.sets[b].hash())
	}
	return digest
}

// minRouteEpoch returns the epoch of the last change that raised the epoch of all buckets.
// Such changes include a flush and a change of consistency mode. RouteFenceEpoch rises when keys stop being
// evictable or a node rejoins empty. Replicas then reject a coordinator that has missed the change, and so might
// evict those keys or treat that node as a replica.
func (v *View) minRouteEpoch() kv.Epoch {
	return max(v.LastFlushEpoch(), v.ModeEpoch, v.RouteFenceEpoch)
}

// PlacementEpoch returns the epoch of a bucket's route as if there had been no flushes. Callers compare it
// across topologies to detect a change of replicas during an operation that a flush need not interrupt.
func (v *View) PlacementEpoch(b kv.Bucket) kv.Epoch {
	return max(v.routes[b].ChangedEpoch, v.ModeEpoch, v.RouteFenceEpoch)
}

// canReuseRoutes reports whether an unchanged replica set has the same route as under prev.
func (p *Placement) canReuseRoutes(prev *sealState) bool {
	return p.minRouteEpoch() == prev.minRouteEpoch && p.N == prev.n && p.R == prev.r && p.W == prev.w &&
		slices.EqualFunc(p.Nodes, prev.nodes, func(a, b Node) bool { return a.ID == b.ID && a.Seat == b.Seat })
}

// routeBuilder computes routes, and gives buckets with equal replica sets the same Route.
type routeBuilder struct {
	*Placement
	nodes        []kv.NodeID    // By seat
	bucketByHash map[uint64]int // The first bucket seen for each replica set hash
}

// routeFor returns the route of bucket b, whose replica set has hash h.
func (r *routeBuilder) routeFor(b int, h uint64) *Route {
	s := &r.ReplicaSets[b]
	if pos, ok := r.bucketByHash[h]; ok {
		if r.ReplicaSets[pos].equal(s) {
			return r.routes[pos]
		}
	} else {
		r.bucketByHash[h] = b
	}
	return r.newRoute(s)
}

func (r *routeBuilder) newRoute(s *ReplicaSet) *Route {
	other := s.Joining
	if len(other) == 0 {
		other = s.Leaving // A bucket never has both.
	}
	out := &Route{
		Epoch:        max(s.Epoch, r.minRouteEpoch()),
		ChangedEpoch: s.Epoch,
		Migrating:    len(other) > 0,
		Joining:      len(s.Joining) > 0,
	}
	seats := s.Replicas
	current := quorum.FirstN(len(s.Replicas))
	var joining quorum.Mask
	for _, seat := range other {
		pos := slices.Index(seats, seat)
		if pos < 0 {
			pos = len(seats)
			seats = append(slices.Clip(seats), seat)
		}
		joining = joining.With(pos)
	}
	out.Members = make([]kv.NodeID, len(seats))
	for i, seat := range seats {
		out.Members[i] = r.nodes[seat]
	}
	n := len(s.Replicas)
	read, write := r.quorumSizes(n)
	out.Read = quorum.Rule{Current: quorum.Group{Members: current, Required: read}}
	out.Prepare = quorum.Rule{Current: quorum.Group{Members: current, Required: n - write + 1}}
	out.Write = quorum.Rule{Current: quorum.Group{Members: current, Required: write}}
	if out.Migrating {
		_, write := r.quorumSizes(len(other))
		out.Write.Joining = quorum.Group{Members: joining, Required: write}
		if out.Joining {
			// A value accepted by W of the joining set counts as chosen after the switch, so a
			// proposer must learn of it in phase 1.
			out.Prepare.Joining = quorum.Group{Members: joining, Required: len(other) - write + 1}
		}
	}
	return out
}
