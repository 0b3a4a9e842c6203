package topology

import (
	"fmt"
	"slices"
	"sort"

	"unkai/internal/core/kv"
)

// NodeTable lists the members and their seats.
type NodeTable struct {
	Nodes   []Node  `json:"nodes"` // Sorted by ID
	MaxSeat kv.Seat `json:"seats"` // The highest seat ever assigned
	// Removed lists the most recently removed nodes, which cannot rejoin with their old IDs.
	Removed []kv.NodeID `json:"removed,omitempty"`
}

// maxRemoved limits NodeTable.Removed, which is stored and sent with every topology.
// Above the limit, the oldest IDs are dropped.
const maxRemoved = 64

// Node is a cluster member in its current incarnation.
type Node struct {
	ID          kv.NodeID      `json:"id"`
	Incarnation kv.Incarnation `json:"incarnation"`
	Seat        kv.Seat        `json:"seat"`
	State       NodeState      `json:"state"`
	Weight      int            `json:"weight"`
	Zone        string         `json:"zone,omitempty"`
	// ManualAttach prevents the node from being attached automatically.
	ManualAttach bool `json:"manual,omitempty"`
}

// MaxWeight is the maximum weight of a node.
// A node's share of the buckets is proportional to its weight. Each unit adds ring.VirtualNodes positions to
// the ring.
const MaxWeight = 1000

// NodeState is a node's membership state.
type NodeState uint8

// The membership states.
const (
	Recognised NodeState = iota // Joined, but holds no buckets
	Attached                    // Holds buckets, or is to receive them
	Leaving                     // Being drained before removal
)

var stateNames = [...]string{"recognised", "attached", "leaving"}

// String returns the state's name.
func (s NodeState) String() string { return stateNames[s] }

// MarshalText implements encoding.TextMarshaler.
func (s NodeState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *NodeState) UnmarshalText(b []byte) error {
	i := slices.Index(stateNames[:], string(b))
	if i < 0 {
		return fmt.Errorf("topology: unknown node state %q", b)
	}
	*s = NodeState(i)
	return nil
}

// Node returns the member with the given ID.
func (t *NodeTable) Node(id kv.NodeID) (Node, bool) {
	// Every round calls this. slices.BinarySearchFunc would copy each Node that it compares.
	i := sort.Search(len(t.Nodes), func(i int) bool { return t.Nodes[i].ID >= id })
	if i == len(t.Nodes) || t.Nodes[i].ID != id {
		return Node{}, false
	}
	return t.Nodes[i], true
}

// NodeIDs returns the IDs of all members in ascending order.
func (t *NodeTable) NodeIDs() []kv.NodeID {
	out := make([]kv.NodeID, len(t.Nodes))
	for i, n := range t.Nodes {
		out[i] = n.ID
	}
	return out
}

// NodeBySeat returns the node that currently has seat s. It returns false if the seat is retired.
func (t *NodeTable) NodeBySeat(s kv.Seat) (Node, bool) {
	for _, n := range t.Nodes {
		if n.Seat == s {
			return n, true
		}
	}
	return Node{}, false
}

// isRetired reports whether the node that had seat s was removed or has started a new incarnation.
func (t *NodeTable) isRetired(s kv.Seat) bool {
	_, ok := t.NodeBySeat(s)
	return !ok
}

// hasActiveSeat reports whether any of seats is not retired.
func (t *NodeTable) hasActiveSeat(seats []kv.Seat) bool {
	return slices.ContainsFunc(seats, func(s kv.Seat) bool { return !t.isRetired(s) })
}

// AttachedNodes returns the nodes in state Attached.
func (t *NodeTable) AttachedNodes() []Node {
	var out []Node
	for _, n := range t.Nodes {
		if n.State == Attached {
			out = append(out, n)
		}
	}
	return out
}

// ZoneOf returns the zone of a member, or "" if it has none or is not a member.
func (t *NodeTable) ZoneOf(id kv.NodeID) string {
	n, _ := t.Node(id)
	return n.Zone
}
