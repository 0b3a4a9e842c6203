// Package nodestate decides which node does what. A [View] gives each member of the cluster one [State], and every
// choice among nodes is a function of a View and the topology:
//
//   - [View.Coordinator] is the node that runs the operations on a key.
//   - [View.Leader] is the node that runs the background work of a bucket.
//   - [Replicas.Optional] are the slow replicas that a request does not wait for.
//   - [View.CanSkip] applies that rule to work that spans all buckets.
//
// Each node and gateway builds its own View (package slownodes), so two processes can disagree. Safety does not
// depend on a View, and no View changes the size of a quorum. See docs/decisions/failure-detection.md#who-does-what.
// The scripts in testdata show each rule.
package nodestate

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// State is what a process believes about a member of the cluster, which may be itself.
type State uint8

// The states of a member.
const (
	// Healthy is the state of a node that has none of the others.
	Healthy State = iota
	// Starting is a node that is connected, but has not reported that it serves. It rejects requests at once.
	// A gateway gets no such reports, and finds the node Healthy.
	Starting
	// Slow is a node that responds much later than the others (package slowness).
	Slow
	// Stalled is a node that is too slow to acknowledge writes in time.
	Stalled
	// Down is a node that is unreachable, is stopping, or is not a member.
	Down
)

func (s State) String() string {
	return [...]string{"healthy", "starting", "slow", "stalled", "down"}[s]
}

// IsSlow reports whether the state is Slow or Stalled.
func (s State) IsSlow() bool { return s == Slow || s == Stalled }

// Peer describes one member.
type Peer struct {
	ID    kv.NodeID
	State State
	// Busy means that load may explain any delay of the node, which will then finish the work that it has started.
	// See [View.IsBusy].
	Busy bool
	// Full means that the node's store rejects writes that need more space. With ReusesSpace, the store still
	// accepts the values that fit into its free slots.
	Full, ReusesSpace bool
	// Unaware means that the View's own node is slow, and has no evidence that this peer knows it.
	Unaware bool
}

// View is an immutable description of all members. The zero View finds every node healthy.
type View struct {
	peers     []Peer      // Sorted by ID
	skippable []kv.NodeID // See CanSkip
}

// New returns a View of peers, which must be sorted by ID. The View keeps the slice.
// If top is nil, no bucket needs any node.
func New(top *topology.Placement, peers []Peer) *View {
	v := &View{peers: peers}
	v.skippable = v.findSkippable(top)
	return v
}

// Source returns the current View of a process.
type Source func() *View

var allHealthy View

// Load returns the current View. A nil Source finds every node healthy.
func (s Source) Load() *View {
	if s == nil {
		return &allHealthy
	}
	return s()
}

// Peers returns all members, sorted by ID. The caller must not modify the result.
func (v *View) Peers() []Peer { return v.peers }

// Peer returns a node's description. The ID 0 stands for a lost replica, which is down.
func (v *View) Peer(id kv.NodeID) Peer {
	// Each request looks up its replicas, and slices.BinarySearchFunc would add a call for each comparison.
	low, high := 0, len(v.peers)
	for low < high {
		middle := (low + high) / 2
		switch p := &v.peers[middle]; {
		case p.ID == id:
			return *p
		case p.ID < id:
			low = middle + 1
		default:
			high = middle
		}
	}
	if len(v.peers) == 0 && id != 0 {
		return Peer{ID: id}
	}
	return Peer{ID: id, State: Down}
}

// State returns a node's state.
func (v *View) State(id kv.NodeID) State { return v.Peer(id).State }

// IsUp reports whether a node is not down.
func (v *View) IsUp(id kv.NodeID) bool { return v.State(id) != Down }

// IsSlow reports whether a node is slow or stalled.
func (v *View) IsSlow(id kv.NodeID) bool { return v.State(id).IsSlow() }

// MaxExtensions is how often the timeout of a write starts again while a node is busy. The work that a cluster
// admits at its minimum limits then has time to finish on a small part of one CPU.
const MaxExtensions = 7

// IsBusy reports whether a node is busy and not down. A write that times out is in doubt, so it waits
// longer for such a node. Admission control limits the work that waits.
func (v *View) IsBusy(id kv.NodeID) bool {
	p := v.Peer(id)
	return p.Busy && p.State != Down
}

// CanSkip reports whether a node is slow, and optional in each of its buckets. Work that spans many buckets then
// treats the node as down. A migration cannot finish without its receiver, so a receiver must also be stalled.
func (v *View) CanSkip(id kv.NodeID) bool { return slices.Contains(v.skippable, id) }

// IsUsable reports whether work that spans many buckets waits for a node.
func (v *View) IsUsable(id kv.NodeID) bool { return v.IsUp(id) && !v.CanSkip(id) }

// Responds reports whether background work sends requests to a node. Repair must reach a slow node, which misses
// writes. It leaves out only a stalled node that it can skip.
func (v *View) Responds(id kv.NodeID) bool {
	state := v.State(id)
	return state != Down && (state != Stalled || !v.CanSkip(id))
}

func (v *View) findSkippable(top *topology.Placement) (ids []kv.NodeID) {
	for _, p := range v.peers {
		if p.State == Stalled || (p.State == Slow && !isReceiver(top, p.ID)) {
			ids = append(ids, p.ID)
		}
	}
	for b := 0; top != nil && b < top.Buckets && len(ids) > 0; b++ {
		route := top.Route(kv.Bucket(b))
		optional := v.Replicas(route).Optional(route, 0)
		ids = slices.DeleteFunc(ids, func(id kv.NodeID) bool {
			i := slices.Index(route.Members, id)
			return i >= 0 && !optional.Has(i)
		})
	}
	return ids
}

// isReceiver reports whether a running or queued migration copies buckets to a node.
func isReceiver(top *topology.Placement, id kv.NodeID) bool {
	if top == nil {
		return false
	}
	n, _ := top.Node(id)
	return slices.ContainsFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool {
		isTarget := slices.Contains(s.Joining, n.Seat) || slices.Contains(s.Queued, n.Seat)
		return isTarget && !slices.Contains(s.Replicas, n.Seat)
	})
}
