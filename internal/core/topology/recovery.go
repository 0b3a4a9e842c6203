package topology

import (
	"fmt"
	"slices"

	"unkai"
)

// StartNewIncarnation is the topology in which nodes have lost what they held: each a new
// incarnation under a new seat, which holds nothing yet. Where an old one was
// a replica it counts as one that does not answer, until the buckets have been
// brought to the new one (see Attach).
func (t *Topology) StartNewIncarnation(ids ...unkai.NodeID) (Topology, error) {
	next := t.next()
	for _, id := range ids {
		i := slices.IndexFunc(next.Nodes, func(n Node) bool { return n.ID == id })
		if i < 0 {
			return Topology{}, fmt.Errorf("topology: node %v: %w", id, ErrRemoved) // it has been one
		}
		n := &next.Nodes[i]
		if j := next.Job; j != nil && j.Outcome == JobRunning && j.Kind == KindReplace && j.Nodes[1] == id {
			j.RetiredSeats, j.HasDeferred = append(slices.Clone(j.RetiredSeats), n.Seat), true
		}
		if err := next.seat(n); err != nil {
			return Topology{}, err
		}
		n.Incarnation++
		if n.State != Leaving {
			n.ManualAttach = n.ManualAttach && n.State == Recognised // who had a share gets one again
			n.State = Recognised
		}
	}
	next.dropDeadSeats()
	return next, nil
}

// dropDeadSeats lets no bucket wait for a seat that has passed. A joining set with one in
// it would never have its quorum for certain: it is dropped as by Cancel, and the
// bucket sets out again with the job, or the next change. A set of which all have passed has
// lost what it held, and one with fewer left than a quorum cannot tell it any more:
// then the set that is leaving, which still has it all, is the one again. Where all
// had to accept, those who are left go on.
func (t *Topology) dropDeadSeats() {
	drop := func() {
		if t.Job != nil && t.Job.Outcome == JobRunning {
			t.Job.HasDeferred = true // it sends them again
		}
	}
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		if slices.ContainsFunc(s.Queued, t.passed) {
			drop()
			s.Queued = nil
		}
		if slices.ContainsFunc(s.Joining, t.passed) {
			drop()
			*s = ReplicaSet{Epoch: t.Epoch, Replicas: s.Replicas, PendingDelete: t.pendingDelete(s, s.Joining)}
		}
		none := !t.anySeated(s.Replicas)
		switch {
		case none && len(s.Joining)+len(s.Queued) > 0:
			*s = ReplicaSet{Epoch: t.Epoch, Replicas: slices.Concat(s.Joining, s.Queued), PendingDelete: s.PendingDelete}
		case none && t.anySeated(s.Leaving), len(s.Leaving) > 0 && !t.able(s.Replicas) && t.able(s.Leaving):
			drop()
			back := ReplicaSet{Epoch: t.Epoch, Replicas: s.Leaving, PendingDelete: s.PendingDelete}
			back.PendingDelete = t.pendingDelete(&back, s.Replicas)
			*s = back
		case s.atRest() && t.lost(s.Replicas, t.passed) && t.whole(s.Replicas, t.passed):
			*s = ReplicaSet{Epoch: t.Epoch, Replicas: slices.DeleteFunc(slices.Clone(s.Replicas), t.passed), Queued: s.Queued, PendingDelete: s.PendingDelete}
		}
	}
}

// CountUnderReplicated is how many buckets have fewer replicas than their sets have places.
func (t *Topology) CountUnderReplicated() (n int) {
	for b := range t.ReplicaSets {
		if slices.ContainsFunc(t.ReplicaSets[b].Replicas, t.passed) {
			n++
		}
	}
	return n
}

// lost reports whether of a set so many are gone for good that it can neither be
// written, nor are those who are left sure to hold all that was.
func (t *Topology) lost(set []unkai.Seat, gone func(unkai.Seat) bool) bool {
	_, write := t.needs(len(set))
	return alive(set, gone) < max(write, len(set)-write+1)
}

// whole reports whether those who are left of a set are sure to hold all that was
// acknowledged, also when only a quorum of them is asked.
func (t *Topology) whole(set []unkai.Seat, gone func(unkai.Seat) bool) bool {
	left := alive(set, gone)
	_, write := t.needs(len(set))
	_, among := t.needs(left)
	return left > 0 && write-(len(set)-left) >= among
}

// CountLost is how many buckets have lost their quorum for good: only giving up what was
// lost brings them back.
func (t *Topology) CountLost() (n int) {
	for b := range t.ReplicaSets {
		if s := &t.ReplicaSets[b]; t.anySeated(s.Replicas) && t.lost(s.Replicas, t.passed) {
			n++
		}
	}
	return n
}

// giveUp is the topology in which the replicas that a change gives up are no more
// part of the sets that cannot go on with them; and how many those are. What was
// accepted by these replicas alone is gone: that may have been acknowledged.
func (t *Topology) giveUp(c Change, gone []unkai.NodeID) (Topology, int, error) {
	if c.Kind != KindDetach && c.Kind != KindRebalance {
		return Topology{}, 0, fmt.Errorf("topology: %s does not support --give-up-lost; only detach and rebalance do", c.Kind)
	}
	for _, id := range c.Nodes {
		if !slices.Contains(gone, id) {
			return Topology{}, 0, fmt.Errorf("topology: node %v is up and can transfer its data; --give-up-lost applies only to dead nodes", id)
		}
	}
	next, given := t.next(), 0
	out := func(seat unkai.Seat) bool {
		n, ok := t.NodeBySeat(seat)
		return !ok || slices.Contains(c.Nodes, n.ID)
	}
	for b := range next.ReplicaSets {
		s := &next.ReplicaSets[b]
		if len(s.Joining)+len(s.Queued) > 0 {
			return Topology{}, 0, fmt.Errorf("topology: first cancel the running job with 'unkai job cancel': %w", ErrMigrating)
		}
		if len(s.Leaving) > 0 && !next.resolveMove(s, out) {
			return Topology{}, 0, ErrMigrating
		}
		if !next.lost(s.Replicas, out) {
			continue
		}
		if !next.whole(s.Replicas, out) {
			given++
		}
		was := s.Replicas
		left := slices.DeleteFunc(slices.Clone(was), out)
		*s = ReplicaSet{Epoch: next.Epoch, Replicas: left, PendingDelete: s.PendingDelete} // none: the change gives it others
		s.PendingDelete = next.pendingDelete(s, was)
	}
	next.Epoch = t.Epoch // what comes of the change is of the next, and the sets are of that
	return next, given, nil
}

// resolveMove ends the way of a bucket that can never end as it should, with the set of
// which more is left: what both have accepted either holds. It reports whether there
// is no other way.
func (t *Topology) resolveMove(s *ReplicaSet, out func(unkai.Seat) bool) bool {
	now, was := !t.lost(s.Replicas, out), !t.lost(s.Leaving, out)
	stay, leave := s.Replicas, s.Leaving
	switch {
	case now && was:
		return false
	case was, !now && alive(s.Leaving, out) > alive(s.Replicas, out):
		stay, leave = leave, stay
	}
	*s = ReplicaSet{Epoch: t.Epoch, Replicas: stay, PendingDelete: s.PendingDelete}
	s.PendingDelete = t.pendingDelete(s, leave)
	return true
}

// allHeld says whether there is a bucket that nobody holds.
func (t *Topology) allHeld() error {
	if slices.ContainsFunc(t.ReplicaSets, func(s ReplicaSet) bool { return len(s.Replicas) == 0 }) {
		return fmt.Errorf("topology: some buckets have no replica left: %w", ErrDeletePending)
	}
	return nil
}

// EpochRenewal is a bucket in which a replica has forgotten what it promised and accepted of
// some keys, and the epoch in which it noticed.
type EpochRenewal struct {
	Bucket unkai.Bucket
	Epoch  unkai.Epoch
}

// RenewEpochs is the topology in which buckets have the same replicas in a new epoch: what was
// begun under the one before, and relies on what was forgotten, is refused from then on
// (docs/decisions/recovery.md). A bucket on its way to a joining set is sent back, as by Cancel, and
// goes again when the others have arrived: if too many of those who hold it have forgotten
// something it would never arrive. Whoever can, should wait for that (Spares): all that was
// brought of it is forgotten. Buckets that have had a new epoch since, or are leaving a
// set and will get one, are left alone. It reports false when that is all of them.
func (t *Topology) RenewEpochs(renewals []EpochRenewal) (Topology, bool) {
	next := t.next()
	any := false
	for _, r := range renewals {
		if int(r.Bucket) >= len(next.ReplicaSets) {
			continue
		}
		s := &next.ReplicaSets[r.Bucket]
		switch running := t.Job != nil && t.Job.Outcome == JobRunning; {
		case max(s.Epoch, t.fence()) > r.Epoch:
			continue
		case s.atRest():
			s.Epoch = next.Epoch
		case len(s.Joining) > 0 && running:
			*s = ReplicaSet{Epoch: next.Epoch, Replicas: s.Replicas, PendingDelete: next.pendingDelete(s, s.Joining)}
			next.Job.HasDeferred = true
		default:
			continue
		}
		any = true
	}
	return next, any
}
