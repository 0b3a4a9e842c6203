// Package topology is the law of who holds what: the nodes of a cluster, the
// buckets they hold, the epochs in which that changes, and who decides.
package topology

import (
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/ring"
)

// Topology is one version of the cluster's layout. It is never changed: a
// change makes a new one with the next epoch. Seal it before it is asked for
// routes.
type Topology struct {
	Epoch       unkai.Epoch  `json:"epoch"`
	ClusterID   uint64       `json:"cluster"` // the cluster's id, and the seed of its hash space
	Buckets     int          `json:"buckets"`
	N           int          `json:"n"` // as configured; a set with fewer members has majorities
	R           int          `json:"r"` // of strong keys; others have those of their namespace
	W           int          `json:"w"`
	Nodes       []Node       `json:"nodes"` // by ascending id
	ReplicaSets []ReplicaSet `json:"sets"`  // of each bucket
	// Managers decide the next topology, by majority; by ascending id.
	Managers []unkai.NodeID `json:"managers"`
	MaxSeat  unkai.Seat     `json:"seats"` // the highest seat ever given out
	// FlushEpoch is the epoch that the last flush_all began: what was accepted
	// under an earlier one does not exist any more.
	FlushEpoch unkai.Epoch `json:"flushed"`
	// FlushAt is when a flush_all with a delay is due, in milliseconds since
	// 1970; 0: none is.
	FlushAt int64 `json:"flush_at,omitempty"`
	// Removed are the nodes that have left last. They may not come back under
	// their old ids.
	Removed []unkai.NodeID `json:"removed,omitempty"`
	// Job is what is being done now; nil: nothing. History are the last ones, the
	// latest at the end, and Jobs is how many there were.
	Job        *Job  `json:"job,omitempty"`
	JobHistory []Job `json:"history,omitempty"`
	LastJobID  int   `json:"jobs,omitempty"`
	// Throttle is how many bytes in a second each node may bring on their way; 0:
	// as many as it can.
	Throttle int64 `json:"throttle,omitempty"`
	// AutoReplaceAfter is after how many milliseconds of silence a dead node's share is
	// brought to others by itself; 0: never.
	AutoReplaceAfter int64 `json:"auto_replace,omitempty"`
	// RaisedLevel is the level, once it was raised above the first. Releases that do not know it
	// take no part from then on, so none of them can lose it.
	RaisedLevel int `json:"level,omitempty"`
	// Namespaces have an R and W of their own; by ascending prefix. Regimes is the epoch in
	// which the regime of one last changed, or began to.
	Namespaces []Namespace `json:"namespaces,omitempty"`
	ModeEpoch  unkai.Epoch `json:"regimes,omitempty"`
	// Users are by ascending name. AuthRequired says that nobody else is served.
	Users        []User `json:"users,omitempty"`
	AuthRequired bool   `json:"users_only,omitempty"`
	// Indexes are by ascending number, and LastIndexNumber is the highest that one ever had.
	Indexes         []Index `json:"indexes,omitempty"`
	LastIndexNumber uint32  `json:"index_numbers,omitempty"`

	routes []*Route
	lookup *lookup
	seal   *seal // of this one
	was    *seal // of the one it was made of, until it has its own

	held  int // buckets that could not set out in this change, because old copies of them are yet to be deleted
	given int // buckets of which replicas were given up in this change

	full []unkai.NodeID // get nothing in the change that was made last; see Change.Full
}

// Node is a member in its present incarnation.
type Node struct {
	ID          unkai.NodeID      `json:"id"`
	Incarnation unkai.Incarnation `json:"incarnation"`
	Seat        unkai.Seat        `json:"seat"`
	State       NodeState         `json:"state"`
	Weight      int               `json:"weight"`
	Zone        string            `json:"zone,omitempty"`
	// ManualAttach says that the operator attaches it, and nobody else.
	ManualAttach bool `json:"manual,omitempty"`
}

// MaxWeight is the most that a node can weigh.
const MaxWeight = 1000

// MinAutoReplace is the shortest silence, in milliseconds, after which a node may be
// replaced by itself.
const MinAutoReplace = 1000

// NodeState is how far a node belongs to the cluster.
type NodeState uint8

// The states.
const (
	Recognised NodeState = iota // known, and holds nothing
	Attached                    // holds its share of the buckets
	Leaving                     // gives its share away
)

var stateNames = [...]string{"recognised", "attached", "leaving"}

// String is the state's name.
func (s NodeState) String() string { return stateNames[s] }

// MarshalText writes the state's name.
func (s NodeState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText reads what MarshalText wrote.
func (s *NodeState) UnmarshalText(b []byte) error {
	i := slices.Index(stateNames[:], string(b))
	if i < 0 {
		return fmt.Errorf("topology: unknown node state %q", b)
	}
	*s = NodeState(i)
	return nil
}

// ReplicaSet is who holds one bucket. While it is on its way from one set of replicas
// to another, what is written needs both, and what is read needs Replicas only:
// at first these are the old ones, and Joining the new. Once the new ones hold
// everything the two change places, and Leaving says so: until so many of the
// old ones know of it that they can no longer answer reads without the others.
type ReplicaSet struct {
	// Epoch in which any of the others last changed.
	Epoch    unkai.Epoch  `json:"epoch"`
	Replicas []unkai.Seat `json:"replicas"`
	Joining  []unkai.Seat `json:"joining,omitempty"`
	Leaving  []unkai.Seat `json:"leaving,omitempty"`
	// Queued is where the bucket is to be copied, by the job that runs, when its turn has come.
	// Until then it is at rest, and Queued binds nobody.
	Queued []unkai.Seat `json:"due,omitempty"`
	// PendingDelete were in the set and are not any more, and have not yet said that
	// they have deleted their copies. Until then they cannot join it: what they hold may
	// never have been chosen.
	PendingDelete []unkai.Seat `json:"strays,omitempty"`
}

// atRest reports whether everything is asked of the replicas alone.
func (s *ReplicaSet) atRest() bool { return len(s.Joining)+len(s.Leaving) == 0 }

// New is the first topology of a cluster of one node. N, R and W are those of all keys until some
// have a namespace.
func New(cluster uint64, buckets, n, r, w int, first Node) Topology {
	first.Incarnation, first.Seat, first.State, first.ManualAttach = 1, 1, Attached, false
	t := Topology{
		Epoch: 1, ClusterID: cluster, Buckets: buckets,
		Nodes: []Node{first}, Managers: []unkai.NodeID{first.ID}, MaxSeat: 1, ReplicaSets: make([]ReplicaSet, buckets),
	}
	for b := range t.ReplicaSets {
		t.ReplicaSets[b] = ReplicaSet{Epoch: 1, Replicas: []unkai.Seat{1}}
	}
	t.choose(n, r, w)
	return t
}

// A level stands for the formats and messages that a release can read. What is new in a
// release is used only from its own level on, which the cluster comes to when all nodes run
// that release and an operator has finished the upgrade. Until then any node can go back.
const (
	MinFeatureLevel = 1
	MaxFeatureLevel = 4
)

// FeatureLevel is up to which formats and messages may be used.
func (t *Topology) FeatureLevel() int { return max(t.RaisedLevel, MinFeatureLevel) }

// RaiseFeatureLevel is the topology of a higher level. All nodes have to know that level.
func (t *Topology) RaiseFeatureLevel(level int) (Topology, error) {
	if level <= t.FeatureLevel() {
		return Topology{}, fmt.Errorf("topology: feature level %d is not above %d", level, t.FeatureLevel())
	}
	next := t.next()
	next.RaisedLevel = level
	return next, nil
}

// next is a copy with the next epoch, of which everything may be changed.
func (t *Topology) next() Topology {
	next := *t
	next.Epoch++
	next.Nodes = slices.Clone(t.Nodes)
	next.ReplicaSets = slices.Clone(t.ReplicaSets)
	next.Managers = slices.Clone(t.Managers)
	next.Removed = slices.Clone(t.Removed)
	next.JobHistory = slices.Clone(t.JobHistory)
	if t.Job != nil {
		job := *t.Job
		next.Job = &job
	}
	if t.seal != nil {
		next.was = t.seal
	}
	next.routes, next.lookup, next.seal, next.held, next.given = nil, nil, nil, 0, 0
	return next
}

// maxRemoved is how many removed nodes are remembered.
const maxRemoved = 64

// SetQuorum is the topology with another N:R:W. Only a cluster of one node can
// change them: in a larger one quorums of before and after might not meet.
func (t *Topology) SetQuorum(n, r, w int) (Topology, error) {
	if len(t.Nodes) > 1 {
		return Topology{}, fmt.Errorf("topology: N:R:W are fixed once a second node has joined")
	}
	next := t.next()
	next.Namespaces = slices.Clone(t.Namespaces)
	next.choose(n, r, w)
	if is := t.Mode(t.DefaultNamespace()); next.Mode(next.DefaultNamespace()) != is || t.ChangingNamespace() != nil {
		return Topology{}, fmt.Errorf("topology: keys are %s, and a new N:R:W must not change their consistency mode", is)
	}
	for i := range t.Namespaces {
		if ns := &t.Namespaces[i]; len(ns.Prefix) > 0 && next.Mode(ns) != t.Mode(ns) {
			return Topology{}, fmt.Errorf("topology: N=%d would change the consistency mode of namespace %q; remove the namespace first", n, ns.Prefix)
		}
	}
	if err := next.validNamespaces(); err != nil {
		return Topology{}, fmt.Errorf("topology: %w", err)
	}
	return next, nil
}

// SetThrottle is the topology in which nodes bring so many bytes in a second at most;
// 0: as many as they can.
func (t *Topology) SetThrottle(throttle int64) (Topology, error) {
	if throttle < 0 {
		return Topology{}, fmt.Errorf("topology: invalid throttle of %d bytes per second", throttle)
	}
	next := t.next()
	next.Throttle = throttle
	if next.Job != nil {
		next.Job.Throttled = next.Job.Throttled || throttle > 0
	}
	return next, nil
}

// SetAutoReplace is the topology in which a dead node's share is brought to others by
// itself after so many milliseconds; 0: never.
func (t *Topology) SetAutoReplace(silence int64) (Topology, error) {
	if silence != 0 && silence < MinAutoReplace {
		return Topology{}, fmt.Errorf("topology: invalid auto-replace delay of %d ms: must be at least %d, or 0 to disable", silence, MinAutoReplace)
	}
	next := t.next()
	next.AutoReplaceAfter = silence
	return next, nil
}

// Flush is the topology that begins with nothing.
func (t *Topology) Flush() Topology {
	next := t.next()
	next.FlushEpoch, next.FlushAt = next.Epoch, 0
	return next
}

// ScheduleFlush is the topology in which a flush is due at a later moment.
func (t *Topology) ScheduleFlush(at int64) Topology {
	next := t.next()
	next.FlushAt = at
	return next
}

// IsFlushed reports whether what was accepted under epoch e has been flushed.
func (t *Topology) IsFlushed(e unkai.Epoch) bool { return e < t.FlushEpoch }

// Space is the cluster's hash space.
func (t *Topology) Space() ring.Space { return ring.NewSpace(t.ClusterID, t.Buckets) }

// Node finds a member.
func (t *Topology) Node(id unkai.NodeID) (Node, bool) {
	i, ok := slices.BinarySearchFunc(t.Nodes, id, func(n Node, id unkai.NodeID) int {
		switch {
		case n.ID < id:
			return -1
		case n.ID > id:
			return 1
		}
		return 0
	})
	if !ok {
		return Node{}, false
	}
	return t.Nodes[i], true
}

// NodeIDs are those of the nodes, in the order of the topology.
func (t *Topology) NodeIDs() []unkai.NodeID {
	out := make([]unkai.NodeID, len(t.Nodes))
	for i, n := range t.Nodes {
		out[i] = n.ID
	}
	return out
}

// NodeBySeat finds the node that has a seat now; false when its incarnation has
// passed or it has left.
func (t *Topology) NodeBySeat(s unkai.Seat) (Node, bool) {
	for _, n := range t.Nodes {
		if n.Seat == s {
			return n, true
		}
	}
	return Node{}, false
}

// passed reports whether a seat is nobody's any more.
func (t *Topology) passed(s unkai.Seat) bool {
	_, ok := t.NodeBySeat(s)
	return !ok
}

// anySeated reports whether a seat is a node's present one.
func (t *Topology) anySeated(seats []unkai.Seat) bool {
	return slices.ContainsFunc(seats, func(s unkai.Seat) bool {
		_, ok := t.NodeBySeat(s)
		return ok
	})
}

// AttachedNodes are the nodes that hold a share.
func (t *Topology) AttachedNodes() []Node {
	var out []Node
	for _, n := range t.Nodes {
		if n.State == Attached {
			out = append(out, n)
		}
	}
	return out
}
