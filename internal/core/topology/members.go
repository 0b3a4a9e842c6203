package topology

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
)

// This file adds and removes members, and chooses the managers among them.

// ErrRemoved reports that a node was removed from the cluster. Its data is stale and its ID is
// never reused.
var ErrRemoved = errors.New(
	"the node was removed from the cluster; to rejoin, start it with an empty data directory and --join")

// Join adds n as a member without buckets, along with those of others that are able to join. For an
// existing member it only updates the weight and zone.
func (t *Topology) Join(n Node, others ...Node) (Topology, error) {
	next := t.cloneNext()
	if err := next.addNode(n); err != nil {
		return Topology{}, err
	}
	for _, other := range others {
		_ = next.addNode(other) // The node gets this error when its own request is handled.
	}
	slices.SortFunc(next.Nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	return next, nil
}

func (t *NodeTable) addNode(n Node) error {
	if slices.Contains(t.Removed, n.ID) {
		return fmt.Errorf("topology: node %v: %w", n.ID, ErrRemoved)
	}
	if m, err := t.mutableNode(n.ID); err == nil {
		m.Weight, m.Zone = n.Weight, n.Zone
		return nil
	}
	if err := t.assignSeat(&n); err != nil {
		return err
	}
	n.Incarnation, n.State = 1, Recognised
	t.Nodes = append(t.Nodes, n)
	return nil
}

// MaxSeats is the number of node incarnations that a cluster can have in its life.
const MaxSeats = int(^kv.Seat(0))

// seatTableLen returns the length of a slice that is indexed by seat. It does not fit into a Seat.
func (t *NodeTable) seatTableLen() int { return int(t.MaxSeat) + 1 }

// assignSeat gives n a seat that was never used before.
func (t *NodeTable) assignSeat(n *Node) error {
	if int(t.MaxSeat) == MaxSeats {
		return fmt.Errorf("topology: all %d proposer IDs are used up, so no node can join or rejoin empty; restore a backup into a new cluster",
			t.MaxSeat)
	}
	t.MaxSeat++
	n.Seat = t.MaxSeat
	return nil
}

func (t *NodeTable) unknownNodeError(id kv.NodeID) error {
	if slices.Contains(t.Removed, id) {
		return fmt.Errorf("topology: node %v: %w", id, ErrRemoved)
	}
	return fmt.Errorf("topology: node %v is not a member", id)
}

// mutableNode returns a pointer into t.Nodes. t must be the result of cloneNext.
func (t *NodeTable) mutableNode(id kv.NodeID) (*Node, error) {
	i := slices.IndexFunc(t.Nodes, func(n Node) bool { return n.ID == id })
	if i < 0 {
		return nil, t.unknownNodeError(id)
	}
	return &t.Nodes[i], nil
}

// RemoveDrained removes the drained nodes, and returns false if there are none to remove. It keeps
// a dead node that may hold the only copy of some writes.
// Those are writes to always-writable keys that the node accepted during a network partition.
func (t *Topology) RemoveDrained(dead ...kv.NodeID) (Topology, bool) {
	mayStillHoldWrites := func(id kv.NodeID) bool {
		return slices.Contains(dead, id) && t.mayHaveUnreplicatedWrites(id)
	}
	drained := slices.DeleteFunc(t.DrainedNodes(), mayStillHoldWrites)
	if len(drained) == 0 {
		return Topology{}, false
	}
	next := t.cloneNext()
	next.Removed = append(next.Removed, drained...)
	next.Removed = next.Removed[max(0, len(next.Removed)-maxRemoved):]
	next.Nodes = slices.DeleteFunc(next.Nodes, func(n Node) bool { return slices.Contains(drained, n.ID) })
	for b := range next.ReplicaSets { // Drop the removed seats from PendingDelete.
		s := &next.ReplicaSets[b]
		s.PendingDelete = next.mergePendingDeletes(s, nil)
	}
	return next, true
}

// DrainedNodes returns the leaving nodes that no replica set includes.
func (p *Placement) DrainedNodes() (out []kv.NodeID) {
	if !slices.ContainsFunc(p.Nodes, func(n Node) bool { return n.State == Leaving }) {
		return nil
	}
	referenced := p.referencedSeats()
	for _, n := range p.Nodes {
		if n.State == Leaving && !referenced[n.Seat] {
			out = append(out, n.ID)
		}
	}
	return out
}

// referencedSeats reports, by seat, whether any replica set includes the seat. PendingDelete is
// ignored.
func (p *Placement) referencedSeats() []bool {
	referenced := make([]bool, p.seatTableLen())
	for b := range p.ReplicaSets {
		s := &p.ReplicaSets[b]
		for _, list := range [][]kv.Seat{s.Replicas, s.Joining, s.Leaving, s.Queued} {
			for _, seat := range list {
				referenced[seat] = true
			}
		}
	}
	return referenced
}

// ErrTooFewManagers reports that a change would leave no majority of live managers, so that it
// could not even be undone.
var ErrTooFewManagers = errors.New("too few managers would be reachable to change the topology")

// ElectManagers replaces dead managers and adjusts the number of managers to the cluster's size.
func (t *Topology) ElectManagers(dead ...kv.NodeID) Topology {
	next := t.cloneNext()
	next.chooseManagers(dead)
	return next
}

// HasTooFewManagers reports whether the cluster's size calls for more managers.
func (p *Placement) HasTooFewManagers() bool {
	return len(p.Managers) < managerCount(len(p.AttachedNodes()))
}

// managerCount returns the number of managers for a number of attached nodes. It is odd, because one more
// manager would tolerate no more failures.
func managerCount(nodes int) int {
	switch {
	case nodes >= 5:
		return 5
	case nodes >= 3:
		return 3
	}
	return 1
}

// chooseManagers keeps the live, attached managers and adds live nodes, preferring zones with the
// fewest managers and then low IDs. If live nodes run out, it keeps dead managers. It then adds
// other dead nodes as long as the live ones remain a majority.
func (p *Placement) chooseManagers(dead []kv.NodeID) {
	nodes := p.AttachedNodes()
	want := managerCount(len(nodes))
	var chosen []kv.NodeID
	zones := map[string]int{}
	choose := func(n Node) {
		chosen = append(chosen, n.ID)
		zones[n.Zone]++
	}
	fill := func(want int, isEligible func(Node) bool) {
		for len(chosen) < want {
			best := -1
			for i, n := range nodes {
				if isEligible(n) && !slices.Contains(chosen, n.ID) &&
					(best < 0 || zones[n.Zone] < zones[nodes[best].Zone]) {
					best = i
				}
			}
			if best < 0 {
				return
			}
			choose(nodes[best])
		}
	}
	isManager := func(n Node) bool { return slices.Contains(p.Managers, n.ID) }
	isAlive := func(n Node) bool { return !slices.Contains(dead, n.ID) }
	fill(want, func(n Node) bool { return isManager(n) && isAlive(n) })
	fill(want, isAlive)
	liveCount := len(chosen)
	fill(want, isManager)
	fill(min(want, 2*liveCount-1), func(Node) bool { return true }) // A dead node may return.
	slices.Sort(chosen)
	p.Managers = chosen
}

// reelectManagers chooses the successors of the managers prev. It fails unless a majority of the
// result is alive.
func (p *Placement) reelectManagers(prev, dead []kv.NodeID) error {
	p.Managers = slices.Clone(prev)
	p.chooseManagers(dead)
	alive := sliceutil.Count(p.Managers, func(id kv.NodeID) bool { return !slices.Contains(dead, id) })
	if 2*alive <= len(p.Managers) {
		return fmt.Errorf("topology: %d of %d managers: %w", alive, len(p.Managers), ErrTooFewManagers)
	}
	return nil
}

// Leader returns the manager that advances jobs: the first one that is serving. A manager that is
// merely reachable may spend a long time opening its store, so it leads only if none is serving.
// Leader returns 0 if no manager is reachable.
func (p *Placement) Leader(isServing, isReachable func(kv.NodeID) bool) kv.NodeID {
	for _, isEligible := range []func(kv.NodeID) bool{isServing, isReachable} {
		if i := slices.IndexFunc(p.Managers, isEligible); i >= 0 {
			return p.Managers[i]
		}
	}
	return 0
}
