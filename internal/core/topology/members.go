package topology

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"unkai"
)

// ErrRemoved says that a node has been removed from the cluster. What it holds is
// old, and its id is never used again.
var ErrRemoved = errors.New("the node was removed from the cluster; to rejoin, start it with an empty data directory and --join")

// Join is the topology in which a node is recognised, and with it those of the others that can
// be. A node that is a member already stays what it is, with the weight and zone it gives now.
func (t *Topology) Join(n Node, others ...Node) (Topology, error) {
	next := t.next()
	if err := next.recognise(n); err != nil {
		return Topology{}, err
	}
	for _, other := range others {
		_ = next.recognise(other) // it is told why when it is its turn
	}
	slices.SortFunc(next.Nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	return next, nil
}

func (t *Topology) recognise(n Node) error {
	if slices.Contains(t.Removed, n.ID) {
		return fmt.Errorf("topology: node %v: %w", n.ID, ErrRemoved)
	}
	if m, err := t.member(n.ID); err == nil {
		m.Weight, m.Zone = n.Weight, n.Zone
		return nil
	}
	if err := t.seat(&n); err != nil {
		return err
	}
	n.Incarnation, n.State = 1, Recognised
	t.Nodes = append(t.Nodes, n)
	return nil
}

// seat gives n a seat that nobody ever had.
func (t *Topology) seat(n *Node) error {
	if t.MaxSeat == ^unkai.Seat(0) {
		return fmt.Errorf("topology: all %d proposer IDs are used up", t.MaxSeat)
	}
	t.MaxSeat++
	n.Seat = t.MaxSeat
	return nil
}

// unknown is the error about a node that is not there.
func (t *Topology) unknown(id unkai.NodeID) error {
	if slices.Contains(t.Removed, id) {
		return fmt.Errorf("topology: node %v: %w", id, ErrRemoved)
	}
	return fmt.Errorf("topology: node %v is not a member", id)
}

// member finds a node that may be changed; only in a topology that next made.
func (t *Topology) member(id unkai.NodeID) (*Node, error) {
	i := slices.IndexFunc(t.Nodes, func(n Node) bool { return n.ID == id })
	if i < 0 {
		return nil, t.unknown(id)
	}
	return &t.Nodes[i], nil
}

// RemoveDrained is the topology without the leaving nodes that no set names any more,
// if there are such nodes. Who is gone and may have changes that nobody else has stays.
func (t *Topology) RemoveDrained(gone ...unkai.NodeID) (Topology, bool) {
	departing := slices.DeleteFunc(t.DrainedNodes(), func(id unkai.NodeID) bool { return slices.Contains(gone, id) && t.owes(id) })
	if len(departing) == 0 {
		return Topology{}, false
	}
	next := t.next()
	next.Removed = append(next.Removed, departing...)
	if more := len(next.Removed) - maxRemoved; more > 0 {
		next.Removed = next.Removed[more:]
	}
	next.Nodes = slices.DeleteFunc(next.Nodes, func(n Node) bool { return slices.Contains(departing, n.ID) })
	for b := range next.ReplicaSets { // nobody has their seats any more
		s := &next.ReplicaSets[b]
		s.PendingDelete = next.pendingDelete(s, nil)
	}
	return next, true
}

// DrainedNodes are the leaving nodes that no set names any more.
func (t *Topology) DrainedNodes() (out []unkai.NodeID) {
	if !slices.ContainsFunc(t.Nodes, func(n Node) bool { return n.State == Leaving }) {
		return nil
	}
	named := t.named()
	for _, n := range t.Nodes {
		if n.State == Leaving && !named[n.Seat] {
			out = append(out, n.ID)
		}
	}
	return out
}

// named tells of each seat whether a set needs it.
func (t *Topology) named() []bool {
	named := make([]bool, t.MaxSeat+1)
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		for _, list := range [][]unkai.Seat{s.Replicas, s.Joining, s.Leaving, s.Queued} {
			for _, seat := range list {
				named[seat] = true
			}
		}
	}
	return named
}

// ErrTooFewManagers says that after a change nothing could be decided any more, not
// even to take it back.
var ErrTooFewManagers = errors.New("too few managers would be reachable to change the topology")

// ElectManagers is the topology with other managers in the place of those that gone
// names, and as many as its size wants.
func (t *Topology) ElectManagers(gone ...unkai.NodeID) Topology {
	next := t.next()
	next.elect(gone)
	return next
}

// managers is how many decide in a cluster of so many attached nodes.
func managers(nodes int) int {
	switch {
	case nodes >= 5:
		return 5
	case nodes >= 3:
		return 3
	}
	return 1
}

// elect keeps the managers that are attached and not gone, and adds nodes of the
// zones that have the fewest, by id. It keeps those who are gone when nobody
// can take their place, and adds others who are as long as they are outvoted.
func (t *Topology) elect(gone []unkai.NodeID) {
	nodes := t.AttachedNodes()
	want := managers(len(nodes))
	var chosen []unkai.NodeID
	zones := map[string]int{}
	take := func(n Node) {
		chosen = append(chosen, n.ID)
		zones[n.Zone]++
	}
	fill := func(want int, fits func(Node) bool) {
		for len(chosen) < want {
			best := -1
			for i, n := range nodes {
				if fits(n) && !slices.Contains(chosen, n.ID) && (best < 0 || zones[n.Zone] < zones[nodes[best].Zone]) {
					best = i
				}
			}
			if best < 0 {
				return
			}
			take(nodes[best])
		}
	}
	manages := func(n Node) bool { return slices.Contains(t.Managers, n.ID) }
	alive := func(n Node) bool { return !slices.Contains(gone, n.ID) }
	fill(want, func(n Node) bool { return manages(n) && alive(n) })
	fill(want, alive)
	able := len(chosen)
	fill(want, manages)
	fill(min(want, 2*able-1), func(Node) bool { return true }) // it may come back
	slices.Sort(chosen)
	t.Managers = chosen
}

// reelect elects those who follow these managers, none that is gone if others can.
// It refuses when these were too few to decide anything.
func (t *Topology) reelect(before, gone []unkai.NodeID) error {
	t.Managers = slices.Clone(before)
	t.elect(gone)
	alive := 0
	for _, id := range t.Managers {
		if !slices.Contains(gone, id) {
			alive++
		}
	}
	if 2*alive <= len(t.Managers) {
		return fmt.Errorf("topology: %d of %d managers: %w", alive, len(t.Managers), ErrTooFewManagers)
	}
	return nil
}

// Leader is the node that brings jobs forward, as far as is known which nodes serve: the
// first manager that does. One that is only connected may be opening its store for long.
// Where no manager serves it is the first that is reachable; 0: none is.
func (t *Topology) Leader(serves, reachable func(unkai.NodeID) bool) unkai.NodeID {
	for _, able := range []func(unkai.NodeID) bool{serves, reachable} {
		if i := slices.IndexFunc(t.Managers, able); i >= 0 {
			return t.Managers[i]
		}
	}
	return 0
}
