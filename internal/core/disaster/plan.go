package disaster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/purge"
	"unkai/internal/core/topology"
)

// This file plans the recovery of a cluster that has permanently lost nodes, or that was restored from snapshots.
// Each survivor runs NewPlan on the same inventories, and gets the same
// Plan. resolve.go merges the copies of each key.

// Plan is the outcome of a request.
type Plan struct {
	// Base is the survivors' newest topology, and Next the one in which they continue.
	Base, Next    *topology.Topology
	Buckets       []Bucket    // Indexed by bucket
	Suspect, Lost []kv.Bucket // All other buckets are exact
	// Counter is the ballot counter above which all survivors continue.
	Counter uint64
}

// Bucket lists the surviving copies of one bucket.
type Bucket struct {
	Copies []Copy
	// Quorum is the number of intact copies that together hold every acknowledged write, or 0 if no
	// number does.
	Quorum int
}

// Copy is one survivor's copy of a bucket.
type Copy struct {
	Node      kv.NodeID
	Condition Condition
	Summary
	// IsReplica means that the node stores the bucket after the recovery.
	IsReplica bool
	// WitnessUpTo is the last epoch for which a missing record can prove that its key was deleted.
	// It is 0 if the copy may lack records for other reasons.
	WitnessUpTo kv.Epoch
	// SeenLaterBy lists the survivors that saw the node running after this copy was made.
	// The node may since have confirmed the purge of a tombstone to them (Copy.isLaterThan).
	SeenLaterBy []kv.NodeID
	// HasMissedPurges means that the node's snapshot is late, and the node has ceased to be a replica since the
	// restore. The replicas have then purged tombstones without it.
	HasMissedPurges bool
}

const (
	// counterGap covers the ballots of a lost node that no survivor has seen.
	// The survivors skip at least this many ballot counters, so that they do not repeat a CAS unique.
	counterGap = 1 << 34
	// MaxFenced limits the handshake IDs that a topology lists as replaced. Package peer asserts that a
	// handshake can carry them. Above the limit, a recovery drops the oldest IDs.
	MaxFenced = 32
)

// survivor is an inventory with its decoded topology, which may be nil.
type survivor struct {
	Inventory
	top         *topology.Topology
	seenLaterBy []kv.NodeID // See Copy.SeenLaterBy
}

// planner holds the inputs of NewPlan.
type planner struct {
	req       *Request
	base      *topology.Topology
	survivors []survivor // The members of base, sorted by ID
}

// NewPlan computes the plan for a request from the inventories of all its survivors.
func NewPlan(req *Request, inventories []Inventory) (*Plan, error) {
	p := planner{req: req}
	var err error
	if p.base, p.survivors, err = decodeInventories(inventories); err != nil {
		return nil, err
	}
	if err := p.compareSnapshots(); err != nil {
		return nil, err
	}
	plan := &Plan{Base: p.base}
	s := topology.Survival{Recovery: p.describeRecovery(), Now: req.StartedAt}
	for _, n := range p.survivors {
		s.Survivors = append(s.Survivors, n.Node)
		// The random part separates two restores of the same snapshots. It is a multiple of kv.Stride.
		randomGap := req.ID % counterGap / kv.Stride * kv.Stride
		s.Counter = max(s.Counter, n.Counter+counterGap+randomGap)
	}
	for i := range p.base.Buckets {
		b := kv.Bucket(i)
		bucket := p.listCopies(b)
		replicas := p.chooseReplicas(b, &bucket)
		// CoveringReplicas is N-W+1, so that many copies overlap every write quorum.
		isIntactCopy := func(c Copy) bool { return c.Condition == Intact }
		isCovered := sliceutil.Count(bucket.Copies, isIntactCopy) >= p.base.CoveringReplicas(b) && !p.mayBeReplaced()
		awaited := len(replicas) - sliceutil.Count(bucket.Copies, func(c Copy) bool { return c.IsReplica })
		switch {
		case isCovered || awaited == len(replicas) || p.isExactSnapshot(b, &bucket, awaited):
		case awaited == 0 && sliceutil.Count(bucket.Copies, func(c Copy) bool { return c.Condition != Empty }) == 0:
			s.Lost = append(s.Lost, b)
		default:
			s.Suspect = append(s.Suspect, b)
		}
		plan.Buckets = append(plan.Buckets, bucket)
		s.Replicas = append(s.Replicas, replicas)
		s.Holders = append(s.Holders, bucket.nodes()) // Those that are not replicas must later drop the bucket
	}
	plan.Suspect, plan.Lost = s.Suspect, s.Lost
	plan.Counter = s.Counter
	plan.Next, err = p.base.Recover(s)
	return plan, err
}

// mayBeReplaced reports whether the cluster may have continued without its only survivor. The other managers can
// replace a node that is down, whose directory then looks as it would if the node had been a replica to the end.
func (p *planner) mayBeReplaced() bool {
	return len(p.survivors) == 1 && !slices.Equal(p.base.Managers, []kv.NodeID{p.survivors[0].Node})
}

// NewestTopology returns the newest topology in the inventories.
func NewestTopology(inventories []Inventory) (*topology.Topology, error) {
	top, _, err := decodeInventories(inventories)
	return top, err
}

// decodeInventories returns the newest topology and the survivors that are its members. A topology
// that a survivor has only accepted counts, because the lost managers may have chosen it.
func decodeInventories(inventories []Inventory) (*topology.Topology, []survivor, error) {
	all := make([]survivor, len(inventories))
	for i, inv := range inventories {
		all[i].Inventory = inv
		if inv.Topology == nil {
			continue
		}
		var err error
		if all[i].top, err = topology.Decode(inv.Topology); err != nil {
			return nil, nil, fmt.Errorf("node %v: %w", inv.Node, err)
		}
	}
	slices.SortFunc(all, func(a, b survivor) int { return cmp.Compare(a.Node, b.Node) })
	var newest survivor
	for _, s := range all {
		if s.top != nil && (newest.top == nil || s.hasNewerTopology(&newest)) {
			newest = s
		}
	}
	if newest.top == nil {
		return nil, nil, errors.New("no surviving node has a topology")
	}
	all = slices.DeleteFunc(all, func(s survivor) bool {
		_, isMember := newest.top.Node(s.Node)
		return !isMember
	})
	if len(all) == 0 {
		return nil, nil, topology.ErrRemoved
	}
	return newest.top, all, nil
}

// hasNewerTopology compares the epochs. Within an epoch, a decided topology wins over an accepted one,
// and a higher ballot over a lower one.
func (s *survivor) hasNewerTopology(other *survivor) bool {
	if s.top.Epoch != other.top.Epoch {
		return s.top.Epoch > other.top.Epoch
	}
	var decided paxos.Ballot
	return other.Accepted != decided && (s.Accepted == decided || other.Accepted.Less(s.Accepted))
}

// snapshot returns the time and the epoch up to which s has seen the original cluster. If its topology still awaits
// nodes, s has already been restored. Its own time and epoch then belong to the restored cluster, so the result is
// that of the newest snapshot in that restore.
func (s *survivor) snapshot() (int64, kv.Epoch) {
	switch {
	case s.top == nil:
		return s.AliveAt, 0
	case slices.ContainsFunc(s.top.NodeIDs(), s.top.IsAwaited):
		return s.top.Recovery.SnapshotAt, s.top.Recovery.SnapshotEpoch
	}
	return s.AliveAt, s.top.Epoch
}

// compareSnapshots sets seenLaterBy. It rejects a late snapshot whose records may belong to
// namespaces or replica sets that the restored topology lacks.
func (p *planner) compareSnapshots() error {
	for i := range p.survivors {
		s := &p.survivors[i]
		at, epoch := s.snapshot()
		if p.base.IsAwaited(s.Node) && epoch > p.base.Recovery.SnapshotEpoch {
			return fmt.Errorf("node %v has a newer topology than the snapshots from which the cluster was restored; "+
				"restore all snapshots again and start this node first, or save its keys with 'unkai export --data' and replace it", s.Node)
		}
		for _, other := range p.survivors {
			otherAt, _ := other.snapshot()
			isRestoredPeer := otherAt == at // Such nodes have seen each other only since their merge.
			if !isRestoredPeer && other.SeenAt[s.Node] > at {
				s.seenLaterBy = append(s.seenLaterBy, other.Node)
			}
		}
	}
	return nil
}

// describeRecovery returns the Recovery of the next topology.
func (p *planner) describeRecovery() topology.Recovery {
	r := p.base.Recovery
	r.ID, r.Number = p.req.ID, p.req.Number
	r.Fenced = slices.Concat([]uint64{p.base.HandshakeID()}, p.req.Replaces, r.Fenced)
	r.Fenced = r.Fenced[:min(len(r.Fenced), MaxFenced)]
	if p.req.NewIdentity {
		r.PublicID = p.req.ID // Replaces the cluster ID for clients and backups
	}
	r.Awaited = nil
	r.SnapshotAt, r.SnapshotEpoch = 0, 0
	for _, n := range p.base.Nodes {
		if p.req.AwaitOthers && !p.req.Includes(n.ID) {
			r.Awaited = append(r.Awaited, n.Seat)
		}
	}
	for _, s := range p.survivors {
		at, epoch := s.snapshot()
		r.SnapshotAt = max(r.SnapshotAt, at)
		r.SnapshotEpoch = max(r.SnapshotEpoch, epoch)
	}
	return r
}

// listCopies returns the copies of b on its surviving replicas, and those that other survivors
// still hold.
//
// Conditions are ordered from best to worst: Intact, Outdated (a complete snapshot), Damaged and Empty. A copy whose
// condition is at most Outdated is therefore complete. A Digest of 0 means that the copy has no records.
func (p *planner) listCopies(b kv.Bucket) (out Bucket) {
	route := p.base.Route(b)
	for i := range p.survivors {
		s := &p.survivors[i]
		c := Copy{Node: s.Node, Condition: s.Condition, Summary: s.Buckets[b], SeenLaterBy: s.seenLaterBy}
		c.IsReplica = slices.Contains(route.CurrentReplicas(), s.Node)
		if !c.IsReplica && c.Digest == 0 {
			continue
		}
		c.HasMissedPurges = !c.IsReplica && p.base.IsAwaited(s.Node)
		if p.req.IsOutdated(s.Node) {
			c.Condition = max(c.Condition, Outdated)
		}
		// An empty store has records if an unfinished recovery has written them.
		isPartlyRefilled := c.Condition == Empty && c.Digest != 0
		mayLackRecords := c.Condition != Empty && (!c.IsReplica || s.Corrupt.Has(b))
		if isPartlyRefilled || mayLackRecords {
			c.Condition = Damaged
		}
		if c.Condition <= Outdated && s.top != nil {
			c.WitnessUpTo = s.top.Epoch
		}
		out.Copies = append(out.Copies, c)
	}
	// QuorumOf is CoveringReplicas, or 0 if the bucket is already suspect or lost.
	out.Quorum = QuorumOf(p.base, b)
	return out
}

// chooseReplicas returns the replicas of b that survive or are awaited. If there are none, it makes
// one survivor the replica, from which a rebalance copies the bucket.
func (p *planner) chooseReplicas(b kv.Bucket, bucket *Bucket) (out []kv.NodeID) {
	for _, id := range p.base.Route(b).CurrentReplicas() {
		if id != 0 && (p.req.Includes(id) || p.req.AwaitOthers) {
			out = append(out, id)
		}
	}
	if len(out) > 0 {
		return out
	}
	if len(bucket.Copies) == 0 {
		bucket.Copies = []Copy{{Node: p.pickEmptyReplica(b), Condition: Empty}}
	}
	bucket.Copies[0].IsReplica = true
	return []kv.NodeID{bucket.Copies[0].Node}
}

// pickEmptyReplica spreads lost buckets over the survivors, and prefers attached ones.
func (p *planner) pickEmptyReplica(b kv.Bucket) (id kv.NodeID) {
	for i := range p.survivors {
		id = p.survivors[(int(b)+i)%len(p.survivors)].Node
		if n, _ := p.base.Node(id); n.State == topology.Attached {
			break
		}
	}
	return id
}

// isExactSnapshot reports whether enough snapshots of b are complete, and all of them agree.
func (p *planner) isExactSnapshot(b kv.Bucket, bucket *Bucket, awaited int) bool {
	isPreview := p.survivors[0].Buckets == nil // A preview does not read the stores, so it has no digests.
	complete := sliceutil.Count(bucket.Copies, func(c Copy) bool { return c.Condition <= Outdated })
	return p.req.Restored && !isPreview && !bucket.Differs() && complete > 0 &&
		complete+awaited >= p.base.CoveringReplicas(b)
}

func (b *Bucket) nodes() (out []kv.NodeID) {
	for _, c := range b.Copies {
		out = append(out, c.Node)
	}
	return out
}

// Differs reports whether the copies have different records.
func (b *Bucket) Differs() bool {
	return slices.ContainsFunc(b.Copies, func(c Copy) bool { return c.Digest != b.Copies[0].Digest })
}

// Bounds returns the merged bounds of the copies.
func (b *Bucket) Bounds() (merged purge.Bounds) {
	for _, c := range b.Copies {
		merged = merged.Merge(c.Bounds)
	}
	return merged
}

// Merger returns the survivor that merges bucket b, or 0 if none of its replicas takes part.
func (p *Plan) Merger(b kv.Bucket) kv.NodeID {
	copies := p.Buckets[b].Copies
	for i := range copies {
		if c := &copies[(int(b)+i)%len(copies)]; c.IsReplica {
			return c.Node
		}
	}
	return 0
}
