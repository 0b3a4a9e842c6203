package topology

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/ring"
)

// ChangeKind is what a change is about.
type ChangeKind string

// The kinds of changes that move buckets.
const (
	KindAttach    ChangeKind = "attach"
	KindDetach    ChangeKind = "detach"
	KindReplace   ChangeKind = "replace"
	KindWeigh     ChangeKind = "weigh"
	KindRebalance ChangeKind = "rebalance"
	KindReplicas  ChangeKind = "replicas"
)

// Change is what somebody wants of the nodes.
type Change struct {
	Kind ChangeKind `json:"kind"`
	// Nodes that it is about; for replace the old one and the new one.
	Nodes []unkai.NodeID `json:"nodes,omitempty"`
	// Weight and Zone of the nodes that are weighed; 0 and nil leave them.
	Weight int     `json:"weight,omitempty"`
	Zone   *string `json:"zone,omitempty"`
	// Replicas of each key from then on.
	Replicas int `json:"replicas,omitempty"`
	// GiveUpLost says that what the nodes which are detached hold, and what incarnations
	// that have passed held, will never come back: buckets that have lost their
	// quorum so go on with the replicas that are left. For detach and rebalance.
	GiveUpLost bool `json:"give_up,omitempty"`
	// FullNodes are nodes that have no room for more and get no bucket that they do not hold, as
	// far as others can take it.
	FullNodes []unkai.NodeID `json:"full,omitempty"`
}

// Apply is the topology in which what a change wants is on its way. Nodes that are
// gone, as far as somebody can tell, do not become managers while others can.
func (t *Topology) Apply(c Change, gone ...unkai.NodeID) (Topology, error) {
	from, given := t, 0
	if c.GiveUpLost {
		left, lost, err := t.giveUp(c, gone)
		if err != nil {
			return Topology{}, err
		}
		from, given = &left, lost
	}
	next, err := from.apply(c)
	if err == nil && c.GiveUpLost {
		next.given = given
		err = next.allHeld()
	}
	if err != nil || len(gone) == 0 {
		return next, err
	}
	return next, next.reelect(t.Managers, gone)
}

func (t *Topology) apply(c Change) (Topology, error) {
	from := *t
	from.full = c.FullNodes
	t = &from
	for i, id := range c.Nodes {
		if slices.Contains(c.Nodes[:i], id) {
			return Topology{}, fmt.Errorf("topology: node %v is listed twice", id)
		}
	}
	switch c.Kind {
	case KindAttach:
		return t.applyAttach(c)
	case KindDetach:
		if len(c.Nodes) > 0 {
			return t.detach(c.Nodes, c.GiveUpLost)
		}
	case KindReplace:
		if len(c.Nodes) == 2 {
			return t.Replace(c.Nodes[0], c.Nodes[1])
		}
		return Topology{}, errors.New("topology: specify the node to replace and its replacement")
	case KindWeigh:
		if len(c.Nodes) > 0 {
			return t.SetWeightAndZone(c)
		}
	case KindRebalance:
		return t.Rebalance()
	case KindReplicas:
		return t.setReplicas(c.Replicas)
	default:
		return Topology{}, fmt.Errorf("topology: unknown kind of change %q", c.Kind)
	}
	return Topology{}, fmt.Errorf("topology: specify the nodes to %s", c.Kind)
}

// ErrMigrating says that buckets are on their way already; one change at a time.
var ErrMigrating = errors.New("buckets are already migrating; wait until they finish")

// changing is a copy with the next epoch in which buckets may set out.
func (t *Topology) changing() (Topology, error) {
	if t.CountMigrating() > 0 {
		return Topology{}, ErrMigrating
	}
	return t.next(), nil
}

func (t *Topology) applyAttach(c Change) (Topology, error) {
	if len(c.Nodes) == 0 {
		return Topology{}, errors.New("topology: specify the nodes to attach")
	}
	for _, id := range c.Nodes {
		if n, ok := t.Node(id); ok && n.State != Recognised {
			return Topology{}, fmt.Errorf("topology: node %v is already %v", id, n.State)
		}
	}
	return t.Attach(c.Nodes...)
}

// Attach is the topology in which these nodes get their share: the buckets that
// come to them are on their way.
func (t *Topology) Attach(ids ...unkai.NodeID) (Topology, error) {
	next, err := t.changing()
	if err != nil {
		return Topology{}, err
	}
	for _, id := range ids {
		n, err := next.member(id)
		if err != nil {
			return Topology{}, err
		}
		n.State, n.ManualAttach = Attached, false
	}
	next.move()
	next.elect(nil)
	return next, nil
}

// Detach is the topology in which these nodes give their share away. Where they
// are alive they serve until it has arrived; where they are not, the other
// replicas bring it. A node that has nothing left can Depart.
func (t *Topology) Detach(ids ...unkai.NodeID) (Topology, error) { return t.detach(ids, false) }

// detach also takes nodes that are leaving already, if what these have is given up.
func (t *Topology) detach(ids []unkai.NodeID, giveUp bool) (Topology, error) {
	next, err := t.changing()
	if err != nil {
		return Topology{}, err
	}
	for _, id := range ids {
		n, err := next.member(id)
		switch {
		case err != nil:
			return Topology{}, err
		case n.State == Leaving && !giveUp && slices.Contains(t.HandoffPending(), id):
			return Topology{}, fmt.Errorf("topology: node %v is drained, but stays a member until it returns and hands off its writes to "+
				"always-writable keys; --give-up-lost removes it and discards those writes", id)
		case n.State == Leaving && !giveUp:
			return Topology{}, fmt.Errorf("topology: node %v is already leaving", id)
		}
		n.State = Leaving
	}
	if len(next.AttachedNodes()) == 0 {
		return Topology{}, errors.New("topology: a cluster needs at least one attached node; to shut the cluster down, stop its nodes")
	}
	next.move()
	next.elect(nil)
	return next, nil
}

// Replace is the topology in which a node that holds nothing yet takes over all
// that another one holds, and its weight. No other bucket moves.
func (t *Topology) Replace(old, by unkai.NodeID) (Topology, error) {
	next, err := t.changing()
	if err != nil {
		return Topology{}, err
	}
	from, err := next.member(old)
	if err != nil {
		return Topology{}, err
	}
	to, err := next.member(by)
	switch {
	case err != nil:
		return Topology{}, err
	case from.State != Attached:
		return Topology{}, fmt.Errorf("topology: node %v is %v; only an attached node can be replaced", old, from.State)
	case to.State != Recognised:
		return Topology{}, fmt.Errorf("topology: node %v is %v; the replacement must be an empty node, so start one with --attach manual", by, to.State)
	}
	from.State, to.State = Leaving, Attached
	to.Weight, to.ManualAttach = from.Weight, false
	next.handOver(from.Seat, to.Seat)
	next.elect(nil)
	return next, nil
}

// handOver sends every bucket of one seat on its way to another in its place.
func (t *Topology) handOver(from, to unkai.Seat) {
	for b := range t.ReplicaSets {
		if i := slices.Index(t.ReplicaSets[b].Replicas, from); i >= 0 {
			target := slices.Clone(t.ReplicaSets[b].Replicas)
			target[i] = to
			t.send(b, target)
		}
	}
}

// SetWeightAndZone is the topology in which nodes have another weight or are in another
// zone, and their shares are by that.
func (t *Topology) SetWeightAndZone(c Change) (Topology, error) {
	next, err := t.changing()
	if err != nil {
		return Topology{}, err
	}
	if c.Weight < 0 || c.Weight > MaxWeight || c.Weight == 0 && c.Zone == nil {
		return Topology{}, fmt.Errorf("topology: the weight must be from 1 to %d, not %d", MaxWeight, c.Weight)
	}
	for _, id := range c.Nodes {
		n, err := next.member(id)
		if err != nil {
			return Topology{}, err
		}
		if c.Weight > 0 {
			n.Weight = c.Weight
		}
		if c.Zone != nil {
			n.Zone = *c.Zone
		}
	}
	next.move()
	return next, nil
}

// Rebalance is the topology in which every bucket is on its way to where the
// placement wants it.
func (t *Topology) Rebalance() (Topology, error) {
	next, err := t.changing()
	if err == nil {
		next.move()
	}
	return next, err
}

// move sends every bucket on its way to where the placement wants it.
func (t *Topology) move() {
	var nodes []ring.Node
	seats := map[unkai.NodeID]unkai.Seat{}
	for _, n := range t.AttachedNodes() {
		nodes = append(nodes, ring.Node{ID: n.ID, Weight: n.Weight, Zone: n.Zone, Full: slices.Contains(t.full, n.ID)})
		seats[n.ID] = n.Seat
	}
	if len(nodes) == 0 { // all have lost what they held, and have a share to come
		return
	}
	for b, ids := range ring.PlaceBuckets(t.Buckets, t.N, nodes, t.placed()) {
		target := make([]unkai.Seat, len(ids))
		for i, id := range ids {
			target[i] = seats[id]
		}
		t.send(b, target)
	}
}

// send sends a bucket on its way to another set of replicas.
func (t *Topology) send(b int, target []unkai.Seat) {
	s := &t.ReplicaSets[b]
	switch {
	case slices.Equal(s.Replicas, target):
	case sameMembers(s.Replicas, target):
		s.Replicas = target // another coordinator, and nothing else
	case slices.ContainsFunc(s.PendingDelete, func(seat unkai.Seat) bool { return slices.Contains(target, seat) }):
		t.held++ // it is sent when they have deleted it
	case !t.anySeated(s.Replicas): // all who held it have lost it
		s.Replicas, s.Epoch = target, t.Epoch
	case t.lost(s.Replicas, t.passed): // it would never arrive; see Change.GiveUpLost
	default:
		s.Joining, s.Epoch = target, t.Epoch
	}
}

// placed is the present map. A seat that is nobody's leaves a gap.
func (t *Topology) placed() ring.Placement {
	m := make(ring.Placement, t.Buckets)
	for b := range t.ReplicaSets {
		for _, seat := range t.ReplicaSets[b].Replicas {
			if n, ok := t.NodeBySeat(seat); ok {
				m[b] = append(m[b], n.ID)
			}
		}
	}
	return m
}

func sameMembers(a, b []unkai.Seat) bool {
	if len(a) != len(b) {
		return false
	}
	for _, s := range a {
		if !slices.Contains(b, s) {
			return false
		}
	}
	return true
}

// without are the seats of a that b does not have.
func without(a, b []unkai.Seat) (out []unkai.Seat) {
	for _, s := range a {
		if !slices.Contains(b, s) {
			out = append(out, s)
		}
	}
	return out
}
