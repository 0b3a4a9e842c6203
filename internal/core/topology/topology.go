package topology

import (
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/ring"
)

// Topology is one immutable version of the cluster's configuration. Methods that change it return a
// new Topology with the next epoch. Call Seal before routing with it or encoding it.
type Topology struct {
	Epoch       unkai.Epoch  `json:"epoch"`
	ClusterID   uint64       `json:"cluster"` // Also the seed of the key hash
	Buckets     int          `json:"buckets"`
	N           int          `json:"n"` // As configured; smaller replica sets use majorities
	R           int          `json:"r"` // For strong keys; namespaces have their own
	W           int          `json:"w"`
	Nodes       []Node       `json:"nodes"` // Sorted by ID
	ReplicaSets []ReplicaSet `json:"sets"`  // Indexed by bucket
	// Managers decide the next topology by majority vote. They are sorted by ID.
	Managers []unkai.NodeID `json:"managers"`
	MaxSeat  unkai.Seat     `json:"seats"` // The highest seat ever assigned
	// FlushEpoch is the epoch of the last flush_all. Records accepted in earlier epochs count as
	// deleted. Use FlushEpochOf for a key, because its prefix may have been flushed since.
	FlushEpoch unkai.Epoch `json:"flushed"`
	// FlushAt is when a delayed flush_all is due, in Unix milliseconds, or 0.
	FlushAt int64 `json:"flush_at,omitempty"`
	// FlushedPrefixes are sorted by prefix. PrefixFlushEpoch is the epoch of the last such flush.
	FlushedPrefixes  []FlushedPrefix  `json:"flushed_prefixes,omitempty"`
	PrefixFlushEpoch unkai.Epoch      `json:"prefix_flush_epoch,omitempty"`
	ScheduledFlushes []ScheduledFlush `json:"scheduled_flushes,omitempty"`
	// LateWrites belongs to FlushEpoch. LateWritesEpoch is the last epoch in which any flush got late
	// writes.
	LateWrites      causal.LateWrites `json:"late,omitzero"`
	LateWritesEpoch unkai.Epoch       `json:"late_epoch,omitempty"`
	// Removed lists the most recently removed nodes, which cannot rejoin with their old IDs.
	Removed []unkai.NodeID `json:"removed,omitempty"`
	// Job is the current job, or nil. JobHistory lists recently finished jobs, oldest first.
	Job        *Job  `json:"job,omitempty"`
	JobHistory []Job `json:"history,omitempty"`
	LastJobID  int   `json:"jobs,omitempty"`
	// Throttle limits each node's migration traffic in bytes per second. Zero means no limit.
	Throttle int64 `json:"throttle,omitempty"`
	// AutoReplaceAfter is how many milliseconds a node can be unresponsive before its buckets are
	// automatically re-replicated. Zero disables this.
	AutoReplaceAfter int64 `json:"auto_replace,omitempty"`
	// RaisedLevel is the feature level, or 0 if it was never raised. Releases without this field
	// cannot be members once it is set, so they cannot drop it.
	RaisedLevel int `json:"level,omitempty"`
	// Namespaces are sorted by prefix. ModeEpoch is the last epoch in which a consistency mode
	// change started or was committed.
	Namespaces []Namespace `json:"namespaces,omitempty"`
	ModeEpoch  unkai.Epoch `json:"regimes,omitempty"`
	// RouteFenceEpoch is the last epoch in which keys stopped being evictable or a node rejoined empty.
	// It fences all buckets, so replicas reject a coordinator that has missed the change.
	RouteFenceEpoch unkai.Epoch `json:"cache_epoch,omitempty"`
	// Users are sorted by name. AuthRequired makes clients authenticate as one of them.
	Users        []User `json:"users,omitempty"`
	AuthRequired bool   `json:"users_only,omitempty"`
	// Indexes are sorted by number. LastIndexNumber is the highest number ever assigned.
	Indexes         []Index `json:"indexes,omitempty"`
	LastIndexNumber uint32  `json:"index_numbers,omitempty"`
	// Recovery and DataLoss record what disasters have left.
	Recovery Recovery `json:"recovery,omitzero"`
	DataLoss DataLoss `json:"data_loss,omitzero"`

	routes     []*Route
	lookup     *namespaceLookup
	flushIndex *prefixIndex // Of FlushedPrefixes
	seal       *sealState   // Set by Seal
	prevSeal   *sealState   // The predecessor's seal, kept until Seal

	deferredBuckets int // Buckets that this change could not start because of pending deletes
	givenUpBuckets  int // Buckets that may lose acknowledged writes in this change

	fullNodes []unkai.NodeID // Change.FullNodes of the most recent change
}

// Node is a cluster member in its current incarnation.
type Node struct {
	ID          unkai.NodeID      `json:"id"`
	Incarnation unkai.Incarnation `json:"incarnation"`
	Seat        unkai.Seat        `json:"seat"`
	State       NodeState         `json:"state"`
	Weight      int               `json:"weight"`
	Zone        string            `json:"zone,omitempty"`
	// ManualAttach prevents the node from being attached automatically.
	ManualAttach bool `json:"manual,omitempty"`
}

// MaxWeight is the maximum weight of a node.
const MaxWeight = 1000

// MinAutoReplace is the minimum auto-replace delay in milliseconds.
const MinAutoReplace = 1000

// NodeState is a node's membership state.
type NodeState uint8

// The membership states.
const (
	Recognised NodeState = iota // Joined, but holds no buckets
	Attached                    // Holds its share of the buckets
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

// ReplicaSet lists the replicas of one bucket. During a migration, writes need quorums of both the
// old and the new set, and reads use only Replicas. At first Replicas is the old set and Joining is
// the new one. After the copy, Replicas is the new set and Leaving is the old one. Leaving is
// dropped when so many old replicas know of the switch that the rest cannot serve a read.
type ReplicaSet struct {
	// Epoch is the epoch in which the set's membership last changed.
	Epoch    unkai.Epoch  `json:"epoch"`
	Replicas []unkai.Seat `json:"replicas"`
	Joining  []unkai.Seat `json:"joining,omitempty"`
	Leaving  []unkai.Seat `json:"leaving,omitempty"`
	// Queued is the target of a migration that the running job has not started yet. It has no
	// effect on quorums.
	Queued []unkai.Seat `json:"due,omitempty"`
	// PendingDelete lists former members that have not confirmed deleting their copies. They cannot
	// rejoin the set until they do, because they may hold values that were never chosen.
	PendingDelete []unkai.Seat `json:"strays,omitempty"`
}

// isStable reports whether the bucket has neither a joining nor a leaving set.
func (s *ReplicaSet) isStable() bool { return len(s.Joining)+len(s.Leaving) == 0 }

// New returns the first topology of a single-node cluster. N, R and W apply to keys that match no
// namespace prefix.
func New(cluster uint64, buckets, n, r, w int, first Node) Topology {
	first.Incarnation, first.Seat, first.State, first.ManualAttach = 1, 1, Attached, false
	t := Topology{
		Epoch: 1, ClusterID: cluster, Buckets: buckets,
		Nodes: []Node{first}, Managers: []unkai.NodeID{first.ID}, MaxSeat: 1, ReplicaSets: make([]ReplicaSet, buckets),
	}
	for b := range t.ReplicaSets {
		t.ReplicaSets[b] = ReplicaSet{Epoch: 1, Replicas: []unkai.Seat{1}}
	}
	t.setDefaultQuorum(n, r, w)
	return t
}

// A feature level identifies the formats and messages that a release can read. A release uses its
// new formats only after the cluster reaches its level, which requires that all nodes run it and
// that an operator finishes the upgrade. Until then, any node can be rolled back.
const (
	MinFeatureLevel = 1
	MaxFeatureLevel = 7
)

// FeatureLevel returns the cluster's feature level.
func (t *Topology) FeatureLevel() int { return max(t.RaisedLevel, MinFeatureLevel) }

// RaiseFeatureLevel raises the feature level. The caller must ensure that all nodes support it.
func (t *Topology) RaiseFeatureLevel(level int) (Topology, error) {
	if level <= t.FeatureLevel() {
		return Topology{}, fmt.Errorf("topology: feature level %d is not above %d", level, t.FeatureLevel())
	}
	next := t.cloneNext()
	next.RaisedLevel = level
	return next, nil
}

// cloneNext returns an unsealed copy with the next epoch. The copy still shares Namespaces, Users,
// Indexes, the flushes and the seat lists with t, so callers must replace those instead of modifying
// them.
func (t *Topology) cloneNext() Topology {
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
		next.prevSeal = t.seal
	}
	next.routes, next.lookup, next.seal, next.deferredBuckets, next.givenUpBuckets = nil, nil, nil, 0, 0
	next.flushIndex = nil
	return next
}

const maxRemoved = 64

// SetQuorum changes N, R and W. Only a single-node cluster can do so, because in a larger one the
// old and new quorums might not overlap.
func (t *Topology) SetQuorum(n, r, w int) (Topology, error) {
	if len(t.Nodes) > 1 {
		return Topology{}, fmt.Errorf("topology: N:R:W are fixed once a second node has joined")
	}
	next := t.cloneNext()
	next.Namespaces = slices.Clone(t.Namespaces)
	next.setDefaultQuorum(n, r, w)
	if mode := t.Mode(t.DefaultNamespace()); next.Mode(next.DefaultNamespace()) != mode || t.ChangingNamespace() != nil {
		return Topology{}, fmt.Errorf("topology: keys are %s, and a new N:R:W must not change their consistency mode", mode)
	}
	for i := range t.Namespaces {
		if ns := &t.Namespaces[i]; len(ns.Prefix) > 0 && !ns.ClusterQuorum && next.Mode(ns) != t.Mode(ns) {
			return Topology{}, fmt.Errorf("topology: N=%d would change the consistency mode of namespace %q; remove the namespace first", n, ns.Prefix)
		}
	}
	if err := next.validateNamespaces(); err != nil {
		return Topology{}, fmt.Errorf("topology: %w", err)
	}
	return next, nil
}

// SetThrottle limits each node's migration traffic in bytes per second. Zero removes the limit.
func (t *Topology) SetThrottle(throttle int64) (Topology, error) {
	if throttle < 0 {
		return Topology{}, fmt.Errorf("topology: invalid throttle of %d bytes per second", throttle)
	}
	next := t.cloneNext()
	next.Throttle = throttle
	if next.Job != nil {
		next.Job.Throttled = next.Job.Throttled || throttle > 0
	}
	return next, nil
}

// SetAutoReplace sets AutoReplaceAfter, in milliseconds. Zero disables automatic replacement.
func (t *Topology) SetAutoReplace(delay int64) (Topology, error) {
	if delay != 0 && delay < MinAutoReplace {
		return Topology{}, fmt.Errorf("topology: invalid auto-replace delay of %d ms: must be at least %d, or 0 to disable", delay, MinAutoReplace)
	}
	next := t.cloneNext()
	next.AutoReplaceAfter = delay
	return next, nil
}

// Space returns the cluster's hash space.
func (t *Topology) Space() ring.Space { return ring.NewSpace(t.ClusterID, t.Buckets) }

// Node returns the member with the given ID.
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

// NodeIDs returns the IDs of all members in ascending order.
func (t *Topology) NodeIDs() []unkai.NodeID {
	out := make([]unkai.NodeID, len(t.Nodes))
	for i, n := range t.Nodes {
		out[i] = n.ID
	}
	return out
}

// NodeBySeat returns the node that currently has seat s. It returns false if the seat is retired.
func (t *Topology) NodeBySeat(s unkai.Seat) (Node, bool) {
	for _, n := range t.Nodes {
		if n.Seat == s {
			return n, true
		}
	}
	return Node{}, false
}

// isRetired reports whether the node that had seat s was removed or has started a new incarnation.
func (t *Topology) isRetired(s unkai.Seat) bool {
	_, ok := t.NodeBySeat(s)
	return !ok
}

// hasActiveSeat reports whether any of seats is not retired.
func (t *Topology) hasActiveSeat(seats []unkai.Seat) bool {
	return slices.ContainsFunc(seats, func(s unkai.Seat) bool {
		_, ok := t.NodeBySeat(s)
		return ok
	})
}

// AttachedNodes returns the nodes in state Attached.
func (t *Topology) AttachedNodes() []Node {
	var out []Node
	for _, n := range t.Nodes {
		if n.State == Attached {
			out = append(out, n)
		}
	}
	return out
}
