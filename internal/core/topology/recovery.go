package topology

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"unkai/internal/core/kv"
)

// Recovery describes the cluster's last recovery, in which the surviving nodes replaced the
// topology without a vote of the managers. It is zero if there was none. See
// docs/decisions/recovery.md.
//
// An operator starts a recovery when the cluster has permanently lost a majority of its managers, or a
// quorum of some buckets. A restore from snapshots of the data directories is also a recovery. The new ID fences
// the nodes that did not take part, which can then no longer connect.
type Recovery struct {
	// ID is random, and replaces the cluster ID in the peer handshake.
	ID uint64 `json:"id"`
	// Number increases with every attempted recovery.
	Number int `json:"number"`
	// Fenced lists the handshake IDs that ID replaces, newest first.
	Fenced []uint64 `json:"fenced"`
	// PublicID, if not 0, replaces the cluster ID for clients and backups.
	PublicID uint64 `json:"public_id,omitempty"`
	// Awaited are the members whose snapshots were not started in time for a restore. They can
	// return only through another recovery.
	Awaited []kv.Seat `json:"awaited,omitempty"`
	// SnapshotAt, in Unix milliseconds, and SnapshotEpoch describe the newest merged snapshot.
	SnapshotAt    int64    `json:"snapshot_at,omitempty"`
	SnapshotEpoch kv.Epoch `json:"snapshot_epoch,omitempty"`
	// CAS replaces the CAS unique of every strong item from before CASEpoch. A lost write may have
	// replaced such an item, so a unique that a client still holds must not match.
	CAS      uint64   `json:"cas,omitempty"`
	CASEpoch kv.Epoch `json:"cas_epoch,omitempty"`
	// CASIsReversible means that the replacement is CAS minus the original counter. A touch stores the
	// replacement, and the merge of a backup still needs that counter.
	CASIsReversible bool `json:"cas_reversible,omitempty"`
}

// replaceCAS returns the CAS unique that clients see in place of one from before CASEpoch. A replacement
// has seat 0, which no proposer has, so it never equals the unique of a write.
func (r *Recovery) replaceCAS(original uint64) uint64 {
	if b := kv.Ballot(original); r.CASIsReversible && b.Seat() != 0 && original < r.CAS {
		return r.CAS - uint64(kv.MakeBallot(b.Counter(), 0))
	}
	return r.CAS
}

// IsReplacement reports whether a CAS unique that clients see belongs to a value from before the recovery.
func (r *Recovery) IsReplacement(visible uint64) bool {
	if visible == 0 {
		return false
	}
	isReversible := r.CASIsReversible && visible < r.CAS && kv.Ballot(visible).Seat() == 0
	return visible == r.CAS || isReversible
}

// RevertCAS returns a unique with the counter of the write that created a value, if that is known.
// Otherwise it returns visible. The write's seat cannot be restored. Seat 1 takes its place, because seat 0 would mark
// the result as a replacement.
func (r *Recovery) RevertCAS(visible uint64) uint64 {
	if !r.IsReplacement(visible) || visible == r.CAS {
		return visible
	}
	return uint64(kv.MakeBallot(kv.Ballot(r.CAS-visible).Counter(), 1))
}

// HandshakeID returns the ID that two nodes must share in order to connect.
func (v *View) HandshakeID() uint64 { return cmp.Or(v.Recovery.ID, v.ClusterID) }

// PublicID returns the ID by which clients and backups know the cluster.
func (v *View) PublicID() uint64 { return cmp.Or(v.Recovery.PublicID, v.ClusterID) }

// RestoreID returns the handshake ID of nodes that start from snapshots. It keeps them apart from
// the running cluster.
func (v *View) RestoreID() uint64 { return ^v.PublicID() }

// IsAwaited reports whether the cluster was restored without the snapshot of node id.
func (v *View) IsAwaited(id kv.NodeID) bool {
	n, ok := v.Node(id)
	return ok && slices.Contains(v.Recovery.Awaited, n.Seat)
}

// VisibleCAS returns the CAS unique that clients see for a strong item that was accepted in epoch e.
func (v *View) VisibleCAS(e kv.Epoch, stored uint64) uint64 {
	if e < v.Recovery.CASEpoch && stored != 0 {
		return v.Recovery.replaceCAS(stored)
	}
	return stored
}

// Survival describes what is left of a cluster.
type Survival struct {
	Recovery Recovery
	// Survivors take part in the recovery. Other members are removed, unless they are awaited.
	Survivors []kv.NodeID
	// Replicas lists the new replicas of each bucket. Holders lists the survivors that have records
	// of it.
	Replicas, Holders [][]kv.NodeID
	Suspect, Lost     []kv.Bucket // Suspect buckets may lack acknowledged writes; lost ones restart empty
	// Counter exceeds every ballot counter that the cluster is known to have used.
	Counter uint64
	Now     int64
}

// A recovery skips the epochs and seats that the lost managers may have issued. It skips fewer seats, because they
// have 16 bits and epochs have 32.
const (
	epochGap   = 1 << 16
	maxSeatGap = 256
)

// MayFollowRecovery reports whether an epoch is high enough to follow a recovery.
func MayFollowRecovery(e kv.Epoch) bool { return e > epochGap }

// Recover returns the sealed topology in which the survivors continue. Their copies of each bucket
// must be identical before any node uses it.
func (t *Topology) Recover(s Survival) (*Topology, error) {
	if t.Epoch > math.MaxUint32-2*epochGap {
		return nil, errors.New("topology: all epochs are used up")
	}
	next := t.cloneNext()
	next.prevSeal = nil
	next.Epoch += epochGap
	// cloneNext has raised the level to this release's minimum. Undo that, because every survivor must compute the same
	// topology, even if an earlier release has begun the recovery.
	level := max(t.RaisedLevel, RecoveryLevel)
	next.RaisedLevel = level
	next.Recovery = s.Recovery
	next.addDataLoss(s.Suspect, s.Lost, next.Epoch)
	if len(s.Suspect) > 0 {
		next.Recovery.CASEpoch = next.Epoch
		next.Recovery.CASIsReversible = t.FeatureLevel() >= backupMergeLevel
		next.Recovery.CAS = uint64(kv.MakeBallot(s.Counter, 0)) // No proposer has seat 0.
	}
	if next.Job != nil {
		next.Job.Outcome = JobCancelled
		next.finishJob(s.Now)
	}
	awaited := next.keepSurvivors(s.Survivors, s.Recovery.Awaited)
	for b := range next.ReplicaSets {
		old := &t.ReplicaSets[b]
		set := ReplicaSet{Epoch: next.Epoch, Replicas: next.seatsOf(s.Replicas[b])}
		formerReplicas := slices.Concat(next.seatsOf(s.Holders[b]), old.Joining, old.Leaving, old.PendingDelete)
		set.PendingDelete = next.mergePendingDeletes(&set, formerReplicas)
		next.ReplicaSets[b] = set
	}
	next.chooseManagers(awaited) // The awaited nodes count as dead.
	if len(awaited) == 0 && (t.Job != nil || next.hasSmallReplicaSets()) {
		var err error
		if next, err = next.StartJob(Change{Kind: KindRebalance}, nil, s.Now); err != nil {
			return nil, err
		}
		next.Job.Auto = true
		next.RaisedLevel = level // StartJob has called cloneNext again.
	}
	return &next, next.Seal()
}

// keepSurvivors gives the survivors new seats and removes the lost nodes. It returns the awaited ones.
func (t *NodeTable) keepSurvivors(survivors []kv.NodeID, awaitedSeats []kv.Seat) (awaited []kv.NodeID) {
	t.MaxSeat += min(maxSeatGap, (math.MaxUint16-t.MaxSeat)/16) // The gap shrinks as the seats run out.
	var members []Node
	for _, n := range t.Nodes {
		switch {
		case slices.Contains(survivors, n.ID):
			_ = t.assignSeat(&n) // If no seat is left, Survival.Counter alone keeps ballots from repeating.
		case slices.Contains(awaitedSeats, n.Seat):
			awaited = append(awaited, n.ID)
		default:
			t.Removed = append(t.Removed, n.ID)
			continue
		}
		members = append(members, n)
	}
	t.Nodes = members
	t.Removed = t.Removed[max(0, len(t.Removed)-maxRemoved):]
	if len(t.AttachedNodes()) == 0 {
		for i := range t.Nodes {
			t.Nodes[i].State, t.Nodes[i].ManualAttach = Attached, false
		}
	}
	return awaited
}

func (t *NodeTable) seatsOf(ids []kv.NodeID) (out []kv.Seat) {
	for _, id := range ids {
		if n, ok := t.Node(id); ok {
			out = append(out, n.Seat)
		}
	}
	return out
}

// hasSmallReplicaSets reports whether a bucket has fewer replicas than the attached nodes allow.
func (p *Placement) hasSmallReplicaSets() bool {
	want := min(p.N, len(p.AttachedNodes()))
	return slices.ContainsFunc(p.ReplicaSets, func(s ReplicaSet) bool { return len(s.Replicas) < want })
}
