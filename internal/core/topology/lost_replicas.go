package topology

import (
	"fmt"
	"slices"

	"unkai/internal/core/kv"
)

// This file handles replicas that have lost their data. A bucket that has lost its quorum in that way stays
// unavailable, unless its survivors have all acknowledged writes or an operator gives up the lost replicas. If all
// of its seats are retired, the bucket restarts empty on the next replicas that it is assigned.
//
// PendingDelete lists former replicas, which cannot rejoin the set until they have deleted their copies.
// settle(s, keep, dropped) ends a migration: keep becomes the only set, and the rest of dropped joins PendingDelete.

// StartNewIncarnation records that nodes have lost their data. Each gets a new incarnation and a
// new seat without buckets. The old seat counts as a down replica until its buckets have been
// copied to the new one (see Attach).
func (t *Topology) StartNewIncarnation(ids ...kv.NodeID) (Topology, error) {
	next := t.cloneNext()
	for _, id := range ids {
		i := slices.IndexFunc(next.Nodes, func(n Node) bool { return n.ID == id })
		if i < 0 {
			return Topology{}, fmt.Errorf("topology: node %v: %w", id, ErrRemoved) // It was a member once.
		}
		n := &next.Nodes[i]
		// Nodes[1] is a job's replacement node. The buckets that its old seat has received must migrate again.
		if j := next.Job; j != nil && j.Outcome == JobRunning && j.Kind == KindReplace && j.Nodes[1] == id {
			j.RetiredSeats = append(slices.Clone(j.RetiredSeats), n.Seat)
			j.HasDeferred = true
		}
		if err := next.assignSeat(n); err != nil {
			return Topology{}, err
		}
		n.Incarnation++
		// This raises the epoch of all buckets, so replicas reject a coordinator that has missed the change.
		// Such a coordinator could mistake the node's hint store for a replica.
		next.RouteFenceEpoch = next.Epoch
		if n.State != Leaving {
			// A node that had buckets is reattached automatically.
			n.ManualAttach = n.ManualAttach && n.State == Recognised
			n.State = Recognised
		}
	}
	next.handleRetiredSeats()
	return next, nil
}

// handleRetiredSeats keeps buckets from waiting for a retired seat, where it can:
//   - A joining or queued set with a retired seat might never have a quorum. It is dropped as in
//     CancelJob, and the running job or the next change retries the migration.
//   - If all current replicas are retired, there is nothing to copy, and the target set takes over.
//   - If the current set has lost its quorum after a switch, the leaving set becomes current again,
//     because it still has all writes.
//   - If the quorum is lost but the survivors have all acknowledged writes, as with W=N, they
//     continue as a smaller set.
func (t *Topology) handleRetiredSeats() {
	markDeferred := func() {
		if t.Job != nil && t.Job.Outcome == JobRunning {
			t.Job.HasDeferred = true // The job retries the migration.
		}
	}
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		if slices.ContainsFunc(s.Queued, t.isRetired) {
			markDeferred()
			s.Queued = nil
		}
		if slices.ContainsFunc(s.Joining, t.isRetired) {
			markDeferred()
			t.settle(s, s.Replicas, s.Joining)
		}
		allRetired := !t.hasActiveSeat(s.Replicas)
		switch {
		case allRetired && len(s.Joining)+len(s.Queued) > 0:
			*s = ReplicaSet{
				Epoch: t.Epoch, Replicas: slices.Concat(s.Joining, s.Queued), PendingDelete: s.PendingDelete,
			}
		case allRetired && t.hasActiveSeat(s.Leaving),
			len(s.Leaving) > 0 && !t.canFormQuorum(s.Replicas) && t.canFormQuorum(s.Leaving):
			markDeferred()
			t.settle(s, s.Leaving, s.Replicas)
		case s.isStable() && t.isQuorumLost(s.Replicas, t.isRetired) && t.hasAllAckedWrites(s.Replicas, t.isRetired):
			*s = ReplicaSet{
				Epoch:         t.Epoch,
				Replicas:      slices.DeleteFunc(slices.Clone(s.Replicas), t.isRetired),
				Queued:        s.Queued,
				PendingDelete: s.PendingDelete,
			}
		}
	}
}

// CountUnderReplicated returns the number of buckets that have a retired seat among their replicas.
func (p *Placement) CountUnderReplicated() (n int) {
	for b := range p.ReplicaSets {
		if slices.ContainsFunc(p.ReplicaSets[b].Replicas, p.isRetired) {
			n++
		}
	}
	return n
}

// isQuorumLost reports whether set has permanently lost so many replicas that the survivors either
// cannot form a write quorum or may lack an acknowledged write.
// It requires max(W, N-W+1) survivors, whereas canFormQuorum requires max(R, W).
func (p *Placement) isQuorumLost(set []kv.Seat, isLost func(kv.Seat) bool) bool {
	_, write := p.quorumSizes(len(set))
	return countAlive(set, isLost) < max(write, len(set)-write+1)
}

// hasAllAckedWrites reports whether every acknowledged write is on a write quorum of the set that
// the survivors would form.
func (p *Placement) hasAllAckedWrites(set []kv.Seat, isLost func(kv.Seat) bool) bool {
	survivors := countAlive(set, isLost)
	_, write := p.quorumSizes(len(set))
	_, survivorQuorum := p.quorumSizes(survivors)
	return survivors > 0 && write-(len(set)-survivors) >= survivorQuorum
}

// CountLost returns the number of buckets that have permanently lost their quorum, but not all of their
// replicas. Only Change.GiveUpLost or a recovery makes them available again.
func (p *Placement) CountLost() (n int) {
	for b := range p.ReplicaSets {
		if s := &p.ReplicaSets[b]; p.hasActiveSeat(s.Replicas) && p.isQuorumLost(s.Replicas, p.isRetired) {
			n++
		}
	}
	return n
}

// giveUpLostReplicas removes retired seats and c.Nodes from the replica sets that have lost their
// quorum through them. It also returns the number of buckets that may lose acknowledged writes,
// which only the removed replicas had accepted.
func (t *Topology) giveUpLostReplicas(c Change, dead []kv.NodeID) (Topology, int, error) {
	if c.Kind != KindDetach && c.Kind != KindRebalance {
		return Topology{}, 0, fmt.Errorf("topology: %s does not support --give-up-lost; only detach and rebalance do",
			c.Kind)
	}
	for _, id := range c.Nodes {
		if !slices.Contains(dead, id) {
			return Topology{}, 0, fmt.Errorf("topology: node %v is up and can transfer its data; --give-up-lost applies only to dead nodes",
				id)
		}
	}
	next, err := t.StartNewIncarnation(c.EmptyNodes...)
	if err != nil {
		return Topology{}, 0, err
	}
	var suspect, lost []kv.Bucket
	isGivenUp := func(seat kv.Seat) bool {
		n, ok := next.NodeBySeat(seat)
		return !ok || slices.Contains(c.Nodes, n.ID)
	}
	for b := range next.ReplicaSets {
		s := &next.ReplicaSets[b]
		if len(s.Joining)+len(s.Queued) > 0 {
			return Topology{}, 0, fmt.Errorf("topology: first cancel the running job with 'unkai job cancel': %w",
				ErrMigrating)
		}
		if len(s.Leaving) > 0 && !next.resolveStuckMigration(s, isGivenUp) {
			return Topology{}, 0, ErrMigrating
		}
		if !next.isQuorumLost(s.Replicas, isGivenUp) {
			continue
		}
		if countAlive(s.Replicas, isGivenUp) == 0 {
			lost = append(lost, kv.Bucket(b))
		} else if !next.hasAllAckedWrites(s.Replicas, isGivenUp) {
			suspect = append(suspect, kv.Bucket(b))
		}
		prev := s.Replicas
		survivors := slices.DeleteFunc(slices.Clone(prev), isGivenUp)
		// If none survive, the change assigns new ones.
		next.settle(s, survivors, prev)
	}
	next.Epoch = t.Epoch // applyChange increments the epoch again, to that of the changed sets.
	next.addDataLoss(suspect, lost, t.Epoch+1)
	return next, len(suspect) + len(lost), nil
}

// resolveStuckMigration ends a switched migration that cannot finish normally by keeping the set
// with more survivors. Either set holds the writes that both accepted. It returns false, and
// changes nothing, if both sets still have a quorum.
func (p *Placement) resolveStuckMigration(s *ReplicaSet, isGivenUp func(kv.Seat) bool) bool {
	currentOK := !p.isQuorumLost(s.Replicas, isGivenUp)
	leavingOK := !p.isQuorumLost(s.Leaving, isGivenUp)
	keep, discard := s.Replicas, s.Leaving
	switch {
	case currentOK && leavingOK:
		return false
	case leavingOK, !currentOK && countAlive(s.Leaving, isGivenUp) > countAlive(s.Replicas, isGivenUp):
		keep, discard = discard, keep
	}
	p.settle(s, keep, discard)
	return true
}

func (p *Placement) checkAllBucketsHaveReplicas() error {
	if slices.ContainsFunc(p.ReplicaSets, func(s ReplicaSet) bool { return len(s.Replicas) == 0 }) {
		return fmt.Errorf("topology: some buckets have no replica left: %w", ErrDeletePending)
	}
	return nil
}

// EpochRenewal requests a new epoch for a bucket in which a replica has lost the promises and
// accepted values of some keys. Epoch is the epoch in which the replica noticed.
type EpochRenewal struct {
	Bucket kv.Bucket
	Epoch  kv.Epoch
}

// RenewEpochs gives buckets a new epoch with the same replicas. Replicas then reject rounds from
// the old epoch, which may rely on the lost state (see docs/decisions/recovery.md).
//
// A bucket with a joining set has its migration aborted and deferred, because the copy might never
// finish if too many replicas have lost state. That discards the data copied so far, so callers
// should wait instead if CanMigrateWithout allows it.
//
// RenewEpochs skips a bucket that has had a new epoch since the request, or that will get one when
// its leaving set is released. It returns false if it skipped all of them.
func (t *Topology) RenewEpochs(renewals []EpochRenewal) (Topology, bool) {
	next := t.cloneNext()
	renewed := false
	for _, r := range renewals {
		if int(r.Bucket) >= len(next.ReplicaSets) {
			continue
		}
		s := &next.ReplicaSets[r.Bucket]
		switch running := t.Job != nil && t.Job.Outcome == JobRunning; {
		case max(s.Epoch, t.minRouteEpoch()) > r.Epoch:
			continue
		case s.isStable():
			s.Epoch = next.Epoch
		case len(s.Joining) > 0 && running:
			next.settle(s, s.Replicas, s.Joining)
			next.Job.HasDeferred = true
		default:
			continue
		}
		renewed = true
	}
	return next, renewed
}
