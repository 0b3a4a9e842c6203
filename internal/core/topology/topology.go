package topology

import (
	"fmt"
	"slices"

	"unkai/internal/core/kv"
)

// Topology is one immutable version of the cluster's configuration. Its parts answer queries. Methods that change
// it return a new Topology with the next epoch. Call Seal before routing with it or encoding it.
//
// The parts are embedded because their fields form one flat JSON object in stored topologies. Named
// fields would nest that object. Code that only reads one part should take that part.
type Topology struct {
	Placement
	JobTable
	UserTable
	IndexTable

	seal     *sealState // Set by Seal
	prevSeal *sealState // The predecessor's seal, which lets Seal work incrementally
}

// Placement adds the managers and each bucket's migration state to a View.
type Placement struct {
	View
	ReplicaSets []ReplicaSet `json:"sets"` // Indexed by bucket
	// Managers decide the next topology by majority vote. They are sorted by ID.
	Managers []kv.NodeID `json:"managers"`

	deferredBuckets int         // Buckets that this change could not start because of pending deletes
	givenUpBuckets  int         // Buckets that may lose acknowledged writes in this change
	fullNodes       []kv.NodeID // Change.FullNodes of the most recent change
}

// ReplicaSet lists the replicas of one bucket. During a migration, writes need quorums of both the
// old and the new set, and Replicas serves the reads. At first Replicas is the old set and Joining is
// the new one. After the copy, Replicas is the new set and Leaving is the old one. Leaving is
// dropped when so many old replicas know of the switch that the rest cannot serve a read. A read of a value
// that was written during the migration may need both sets (Route.IsChosen).
type ReplicaSet struct {
	// Epoch is the epoch in which the set's membership last changed, or in which RenewEpochs renewed it.
	Epoch    kv.Epoch  `json:"epoch"`
	Replicas []kv.Seat `json:"replicas"`
	Joining  []kv.Seat `json:"joining,omitempty"`
	Leaving  []kv.Seat `json:"leaving,omitempty"`
	// Queued is the target of a migration that the running job has not started yet. It has no
	// effect on quorums.
	Queued []kv.Seat `json:"due,omitempty"`
	// PendingDelete lists former members that have not confirmed deleting their copies. They cannot
	// rejoin the set until they do, because they may hold values that were never chosen.
	PendingDelete []kv.Seat `json:"strays,omitempty"`
}

// isStable reports whether the bucket has neither a joining nor a leaving set.
func (s *ReplicaSet) isStable() bool { return len(s.Joining)+len(s.Leaving) == 0 }

// New returns the first topology of a single-node cluster. N, R and W apply to keys that match no
// namespace prefix.
func New(cluster uint64, buckets, n, r, w int, first Node) Topology {
	first.Incarnation = 1
	first.Seat = 1
	first.State = Attached
	first.ManualAttach = false
	t := Topology{
		Epoch:       1,
		ClusterID:   cluster,
		Buckets:     buckets,
		Nodes:       []Node{first},
		MaxSeat:     1,
		ReplicaSets: make([]ReplicaSet, buckets),
		Managers:    []kv.NodeID{first.ID},
	}
	for b := range t.ReplicaSets {
		t.ReplicaSets[b] = ReplicaSet{Epoch: 1, Replicas: []kv.Seat{1}}
	}
	t.RaisedLevel = MaxFeatureLevel
	t.setDefaultQuorum(n, r, w)
	return t
}

// cloneNext returns an unsealed copy with the next epoch. The copy still shares Namespaces, Users,
// Indexes, the flushes and the seat lists with t, so callers must replace those instead of modifying
// them.
//
// The copy has at least MinFeatureLevel. No change therefore needs to know what an older level lacks.
func (t *Topology) cloneNext() Topology {
	next := *t
	next.RaisedLevel = max(t.RaisedLevel, MinFeatureLevel)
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
	next.unseal()
	next.deferredBuckets = 0
	next.givenUpBuckets = 0
	return next
}

// unseal discards everything that Seal has computed.
func (t *Topology) unseal() {
	t.seal = nil
	t.routes = nil
	t.lookup = nil
	t.flushIndex = nil
	t.digest = 0
}

// SetQuorum changes N, R and W at once. It requires a single-node cluster, because in a larger one the old and
// new quorums might not overlap. A larger cluster changes N with a job (KindReplicas).
func (t *Topology) SetQuorum(n, r, w int) (Topology, error) {
	if len(t.Nodes) > 1 {
		return Topology{}, fmt.Errorf("topology: N:R:W are fixed once a second node has joined")
	}
	next := t.cloneNext()
	next.Namespaces = slices.Clone(t.Namespaces)
	next.setDefaultQuorum(n, r, w)
	mode := t.Mode(t.DefaultNamespace())
	if next.Mode(next.DefaultNamespace()) != mode || t.ChangingNamespace() != nil {
		return Topology{}, fmt.Errorf("topology: keys are %s, and a new N:R:W must not change their consistency mode",
			mode)
	}
	for i := range t.Namespaces {
		if ns := &t.Namespaces[i]; len(ns.Prefix) > 0 && !ns.ClusterQuorum && next.Mode(ns) != t.Mode(ns) {
			return Topology{}, fmt.Errorf("topology: N=%d would change the consistency mode of namespace %q; remove the namespace first",
				n, ns.Prefix)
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

// MinAutoReplace is the minimum auto-replace delay in milliseconds.
const MinAutoReplace = 1000

// SetAutoReplace sets AutoReplaceAfter, in milliseconds. Zero disables automatic replacement.
func (t *Topology) SetAutoReplace(delay int64) (Topology, error) {
	if delay != 0 && delay < MinAutoReplace {
		return Topology{}, fmt.Errorf("topology: invalid auto-replace delay of %d ms: must be at least %d, or 0 to disable",
			delay, MinAutoReplace)
	}
	next := t.cloneNext()
	next.AutoReplaceAfter = delay
	return next, nil
}
