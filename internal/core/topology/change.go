package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// This file turns a Change, from an operator or from the cluster itself, into bucket migrations. Apply updates
// the nodes' states, computes the placement that the buckets should have, and gives each bucket that differs a
// joining set (see ReplicaSet). StartJob and Plan both call it. migration.go takes the buckets through the
// remaining steps.

// ChangeKind is the type of a Change.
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

// Change is a request to change the cluster's nodes or data placement.
type Change struct {
	Kind ChangeKind `json:"kind"`
	// Nodes are the affected nodes. For KindReplace they are the old node and the new node.
	Nodes []kv.NodeID `json:"nodes,omitempty"`
	// Weight and Zone are the new values for KindWeigh. Zero and nil mean unchanged.
	Weight int     `json:"weight,omitempty"`
	Zone   *string `json:"zone,omitempty"`
	// Replicas is the new replication factor for KindReplicas.
	Replicas int `json:"replicas,omitempty"`
	// GiveUpLost declares the data of the detached nodes and of past incarnations permanently lost. Buckets that lack a
	// quorum as a result continue with their remaining replicas. It is valid for KindDetach and KindRebalance.
	GiveUpLost bool `json:"give_up,omitempty"`
	// DiskLost declares that the disks of the detached or replaced nodes are destroyed, so they have
	// no writes to hand off. StartJob stores it as GiveUpLost, which has only that meaning in a job
	// that has started.
	DiskLost bool `json:"-"`
	// EmptyNodes are up, but wait without a store. GiveUpLost declares their data lost too.
	EmptyNodes []kv.NodeID `json:"-"`
	// FullNodes are out of space. They receive no new buckets if other nodes can take them.
	FullNodes []kv.NodeID `json:"full,omitempty"`
}

// Apply returns the next topology, in which the migrations that c requires have started. The dead
// nodes are those that the caller believes to be down. They are chosen as managers only if no other
// node can be.
func (t *Topology) Apply(c Change, dead ...kv.NodeID) (Topology, error) {
	if err := c.checkDiskLost(dead); err != nil {
		return Topology{}, err
	}
	from, givenUp := t, 0
	if c.GiveUpLost {
		// Remove the lost seats from the replica sets that lack a quorum, so that those buckets can migrate.
		// lost counts the buckets that may lose acknowledged writes.
		remaining, lost, err := t.giveUpLostReplicas(c, dead)
		if err != nil {
			return Topology{}, err
		}
		from, givenUp = &remaining, lost
	}
	next, err := from.applyChange(c)
	if err == nil && c.GiveUpLost {
		next.givenUpBuckets = givenUp
		err = next.checkAllBucketsHaveReplicas()
	}
	if err != nil || len(dead) == 0 {
		return next, err
	}
	return next, next.reelectManagers(t.Managers, dead)
}

// checkDiskLost returns an error if c declares a disk lost that cannot be.
func (c *Change) checkDiskLost(dead []kv.NodeID) error {
	if !c.DiskLost {
		return nil
	}
	lost := c.Nodes
	if c.Kind == KindReplace {
		lost = lost[:min(1, len(lost))]
	} else if c.Kind != KindDetach {
		return fmt.Errorf("topology: %s does not support --disk-lost; only detach and replace do", c.Kind)
	}
	for _, id := range lost {
		if !slices.Contains(dead, id) {
			return fmt.Errorf("topology: node %v is up and can transfer its data; omit --disk-lost", id)
		}
	}
	return nil
}

func (t *Topology) applyChange(c Change) (Topology, error) {
	from := *t
	from.fullNodes = c.FullNodes
	t = &from
	for i, id := range c.Nodes {
		if slices.Contains(c.Nodes[:i], id) {
			return Topology{}, fmt.Errorf("topology: node %v is listed twice", id)
		}
	}
	needsNodes := c.Kind == KindAttach || c.Kind == KindDetach || c.Kind == KindWeigh
	if needsNodes && len(c.Nodes) == 0 {
		return Topology{}, fmt.Errorf("topology: specify the nodes to %s", c.Kind)
	}
	switch c.Kind {
	case KindAttach:
		return t.applyAttach(c)
	case KindDetach:
		return t.detachNodes(c.Nodes, c.GiveUpLost || c.DiskLost)
	case KindReplace:
		if len(c.Nodes) == 2 {
			return t.Replace(c.Nodes[0], c.Nodes[1])
		}
		return Topology{}, errors.New("topology: specify the node to replace and its replacement")
	case KindWeigh:
		return t.SetWeightAndZone(c)
	case KindRebalance:
		return t.Rebalance()
	case KindReplicas:
		return t.setReplicationFactor(c.Replicas)
	default:
		return Topology{}, fmt.Errorf("topology: unknown kind of change %q", c.Kind)
	}
}

// ErrMigrating reports that a change must wait because buckets are still migrating.
var ErrMigrating = errors.New("buckets are already migrating; wait until they finish")

// cloneForMigration is like cloneNext, but fails with ErrMigrating if any bucket is migrating.
func (t *Topology) cloneForMigration() (Topology, error) {
	if t.CountMigrating() > 0 {
		return Topology{}, ErrMigrating
	}
	return t.cloneNext(), nil
}

func (t *Topology) applyAttach(c Change) (Topology, error) {
	for _, id := range c.Nodes {
		if n, ok := t.Node(id); ok && n.State != Recognised {
			return Topology{}, fmt.Errorf("topology: node %v is already %v", id, n.State)
		}
	}
	return t.Attach(c.Nodes...)
}

// Attach starts migrating a share of the buckets to the given nodes.
func (t *Topology) Attach(ids ...kv.NodeID) (Topology, error) {
	next, err := t.cloneForMigration()
	if err != nil {
		return Topology{}, err
	}
	for _, id := range ids {
		n, err := next.mutableNode(id)
		if err != nil {
			return Topology{}, err
		}
		n.State, n.ManualAttach = Attached, false
	}
	next.migrateToPlacement()
	next.chooseManagers(nil /* dead */)
	return next, nil
}

// detachNodes starts migrating all buckets off the given nodes. A live node keeps serving until its buckets have
// migrated. The buckets of a dead node are copied from the other replicas. RemoveDrained then removes the nodes.
// With giveUp, it also accepts nodes that are already leaving.
func (t *Topology) detachNodes(ids []kv.NodeID, giveUp bool) (Topology, error) {
	next, err := t.cloneForMigration()
	if err != nil {
		return Topology{}, err
	}
	for _, id := range ids {
		n, err := next.mutableNode(id)
		switch {
		case err != nil:
			return Topology{}, err
		case n.State == Leaving && !giveUp && slices.Contains(t.HandoffPending(), id):
			return Topology{}, fmt.Errorf("topology: node %v is retired, and leaves when it returns and hands off its writes to "+
				"always-writable keys; if its disk is lost, add --disk-lost", id)
		case n.State == Leaving && !giveUp:
			return Topology{}, fmt.Errorf("topology: node %v is already leaving", id)
		}
		n.State = Leaving
	}
	if len(next.AttachedNodes()) == 0 {
		return Topology{}, errors.New(
			"topology: a cluster needs at least one attached node; to shut the cluster down, stop its nodes")
	}
	next.migrateToPlacement()
	next.chooseManagers(nil /* dead */)
	return next, nil
}

// Replace starts migrating all buckets of old to an empty replacement node, which also inherits its
// weight. No other bucket moves.
func (t *Topology) Replace(old, replacement kv.NodeID) (Topology, error) {
	next, err := t.cloneForMigration()
	if err != nil {
		return Topology{}, err
	}
	from, err := next.mutableNode(old)
	if err != nil {
		return Topology{}, err
	}
	to, err := next.mutableNode(replacement)
	switch {
	case err != nil:
		return Topology{}, err
	case from.State != Attached:
		return Topology{}, fmt.Errorf("topology: node %v is %v; only an attached node can be replaced", old, from.State)
	case to.State != Recognised:
		return Topology{}, fmt.Errorf("topology: node %v is %v; the replacement must be an empty node, so start one with --attach manual",
			replacement, to.State)
	}
	from.State, to.State = Leaving, Attached
	to.Weight, to.ManualAttach = from.Weight, false
	next.reassignBuckets(from.Seat, to.Seat)
	next.chooseManagers(nil /* dead */)
	return next, nil
}

// reassignBuckets starts migrating every bucket of seat from to seat to.
func (p *Placement) reassignBuckets(from, to kv.Seat) {
	for b := range p.ReplicaSets {
		if i := slices.Index(p.ReplicaSets[b].Replicas, from); i >= 0 {
			target := slices.Clone(p.ReplicaSets[b].Replicas)
			target[i] = to
			p.startMigration(b, target)
		}
	}
}

// SetWeightAndZone changes the weight or zone of c.Nodes and starts the resulting migrations.
func (t *Topology) SetWeightAndZone(c Change) (Topology, error) {
	next, err := t.cloneForMigration()
	if err != nil {
		return Topology{}, err
	}
	changesNothing := c.Weight == 0 && c.Zone == nil
	if c.Weight < 0 || c.Weight > MaxWeight || changesNothing {
		return Topology{}, fmt.Errorf("topology: the weight must be from 1 to %d, not %d", MaxWeight, c.Weight)
	}
	for _, id := range c.Nodes {
		n, err := next.mutableNode(id)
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
	next.migrateToPlacement()
	return next, nil
}

// Rebalance starts migrating every bucket that is not at its intended placement.
func (t *Topology) Rebalance() (Topology, error) {
	next, err := t.cloneForMigration()
	if err == nil {
		next.migrateToPlacement()
	}
	return next, err
}

// migrateToPlacement computes the intended placement and starts migrating the buckets that differ
// from it.
func (p *Placement) migrateToPlacement() {
	var nodes []ring.Node
	seats := map[kv.NodeID]kv.Seat{}
	for _, n := range p.AttachedNodes() {
		nodes = append(nodes, ring.Node{
			ID: n.ID, Weight: n.Weight, Zone: n.Zone, Full: slices.Contains(p.fullNodes, n.ID),
		})
		seats[n.ID] = n.Seat
	}
	if len(nodes) == 0 { // All nodes have lost their data and await reattachment.
		return
	}
	for b, ids := range ring.PlaceBuckets(p.Buckets, p.N, nodes, p.currentPlacement()) {
		target := make([]kv.Seat, len(ids))
		for i, id := range ids {
			target[i] = seats[id]
		}
		p.startMigration(b, target)
	}
}

// startMigration starts migrating bucket b to target. It skips the copy if there is nothing to
// copy, and leaves the bucket unchanged if the migration is not possible yet.
func (p *Placement) startMigration(b int, target []kv.Seat) {
	s := &p.ReplicaSets[b]
	switch {
	case slices.Equal(s.Replicas, target):
	case hasSameMembers(s.Replicas, target):
		s.Replicas = target // Only the order, and so the coordinator, changes.
	case slices.ContainsFunc(s.PendingDelete, func(seat kv.Seat) bool { return slices.Contains(target, seat) }):
		p.deferredBuckets++ // Retried after the target has deleted its old copy.
	case !p.hasActiveSeat(s.Replicas): // All replicas have lost their data.
		s.Replicas, s.Epoch = target, p.Epoch
	case p.isQuorumLost(s.Replicas, p.isRetired): // The copy could never finish; see Change.GiveUpLost.
	default:
		s.Joining, s.Epoch = target, p.Epoch
	}
}

// currentPlacement returns each bucket's current replicas as node IDs, omitting retired seats.
func (p *Placement) currentPlacement() ring.Placement {
	m := make(ring.Placement, p.Buckets)
	for b := range p.ReplicaSets {
		for _, seat := range p.ReplicaSets[b].Replicas {
			if n, ok := p.NodeBySeat(seat); ok {
				m[b] = append(m[b], n.ID)
			}
		}
	}
	return m
}

func hasSameMembers(a, b []kv.Seat) bool { return len(a) == len(b) && len(subtractSeats(a, b)) == 0 }

// subtractSeats returns the seats of a that are not in b.
func subtractSeats(a, b []kv.Seat) (out []kv.Seat) {
	for _, s := range a {
		if !slices.Contains(b, s) {
			out = append(out, s)
		}
	}
	return out
}

// FormatError returns the text of an error for an operator, without the name of this package.
func FormatError(err error) string { return strings.TrimPrefix(err.Error(), "topology: ") }

// Edit derives the successor of a topology. The managers call it again if another change commits first.
type Edit = func(*Topology) (Topology, error)

// ErrNoChange is the error with which an Edit aborts a change that is not needed.
var ErrNoChange = errors.New("nothing to change")
