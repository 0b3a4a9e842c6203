package round

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// This file defines what the driver tells a Round about the cluster at the start of each try (Round.OnView).

// Visibility decides what clients see of one key's records under one topology.
type Visibility struct {
	top        *topology.View
	flushEpoch kv.Epoch // Records of earlier epochs are flushed
}

func newVisibility(top *topology.View, key []byte) Visibility {
	if len(top.FlushedPrefixes) == 0 { // The usual case needs no search
		return Visibility{top: top, flushEpoch: top.FlushEpoch}
	}
	return Visibility{top: top, flushEpoch: top.FlushEpochOf(key)}
}

// IsFlushed reports whether a flush hides a value that was accepted in an epoch.
func (v *Visibility) IsFlushed(e kv.Epoch) bool { return e < v.flushEpoch }

// VisibleCAS returns the CAS unique that clients see for a record, or 0 if they see no item.
// A recovery can replace the CAS uniques of the records from earlier epochs.
func (v *Visibility) VisibleCAS(rec *Record) uint64 {
	if v.IsFlushed(rec.Epoch) {
		return 0
	}
	return v.top.VisibleCAS(rec.Epoch, rec.CAS)
}

// Topology returns the topology by which records are judged.
func (v *Visibility) Topology() *topology.View { return v.top }

// View is what one topology says about a key, as one node sees it.
type View struct {
	Visibility
	Route *topology.Route
	Self  int // This node's index in Route.Members, or -1
	// MinReplicas is the number of replicas that must accept a write, if that is more than a write quorum; else 0.
	MinReplicas int

	seat        kv.Seat // This node's
	bucket      kv.Bucket
	isEvictable bool // The key belongs to a cache
}

// Load sets v to node self's view of a key, which top locates at place.
func (v *View) Load(top *topology.View, place topology.Place, key []byte, self kv.NodeID) {
	node, _ := top.Node(self) // A removed node is in no route, so it needs no seat
	v.Visibility = newVisibility(top, key)
	v.Route = place.Route
	v.Self = slices.Index(place.Route.Members, self)
	v.seat = node.Seat
	v.bucket = place.Bucket
	v.MinReplicas = top.MinWriteReplicas(place)
	v.isEvictable = place.Namespace != nil && place.Namespace.Evict
}

// HasOneReplica reports whether the route has a single member.
func (v *View) HasOneReplica() bool { return len(v.Route.Members) == 1 }

// AllMembers returns the route's members. During a migration, they include the old and the new replica set.
func (v *View) AllMembers() quorum.Mask { return quorum.FirstN(len(v.Route.Members)) }

// placementEpoch returns the route's epoch as if there had been no flushes. If it is equal in two views, the
// bucket has the same replicas in both. Other parts of the topology may differ.
func (v *View) placementEpoch() kv.Epoch { return v.top.PlacementEpoch(v.bucket) }

// selfMask returns this node's member, or no member if it is not a replica.
func (v *View) selfMask() quorum.Mask {
	if v.Self < 0 {
		return 0
	}
	return quorum.Mask(0).With(v.Self)
}

// Beliefs are what a node assumes about the other nodes. They select the cheapest path and the responses to wait for.
// They can also make a round refuse a write, with NoSpace or TooFewReplicas. Safety does not depend on them, so any
// value is allowed.
type Beliefs struct {
	// ClockCounter and PeerCounter are ballot counters that other coordinators have probably stayed below.
	// Replicas may have promised PeerCounter for any key.
	ClockCounter, PeerCounter uint64

	Live    quorum.Mask // Appear reachable
	Avoided quorum.Mask // Are slow, and the others form the quorums (nodestate.Replicas.Optional)
	Stalled quorum.Mask // Commit no writes
	Full    quorum.Mask // Reject writes that need more space

	// SendsValue means that a replica probably lacks the key's value.
	// The round then does not omit the value from its accept requests (Round.MayOmitValue).
	SendsValue bool
}
