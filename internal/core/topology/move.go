package topology

import (
	"slices"

	"unkai"
)

// A bucket moves from one set of replicas to another in these steps: it is queued, copied,
// switched to the new set, released by the old one, and deleted there (docs/decisions/bucket-migration.md).

// CountMigrating is how many buckets are queued, copied or not released yet.
func (t *Topology) CountMigrating() (n int) {
	for b := range t.ReplicaSets {
		if s := &t.ReplicaSets[b]; !s.atRest() || len(s.Queued) > 0 {
			n++
		}
	}
	return n
}

// queue has the buckets that this change would copy wait for their turn. One that is
// at rest as before keeps its epoch; from another something was given up.
func (t *Topology) queue(before *Topology) {
	for b := range t.ReplicaSets {
		s, was := &t.ReplicaSets[b], &before.ReplicaSets[b]
		if len(s.Joining) == 0 {
			continue
		}
		s.Queued, s.Joining = s.Joining, nil
		if was.atRest() && slices.Equal(s.Replicas, was.Replicas) {
			s.Epoch = was.Epoch
		}
	}
}

// scattered has no factor in common with a number of buckets, and so leads to each of them.
// Neighbours mostly have the same sender: were they to set out together, the others had nothing to send.
const scattered = 619

// StartableBuckets are the queued buckets that may be copied now, when so many may be at once. Those
// whose copies could not be completed while these nodes are gone stay queued, and where they
// are copied already no other waits for them.
func (t *Topology) StartableBuckets(room int, gone ...unkai.NodeID) (out []unkai.Bucket) {
	if t.Job == nil || t.Job.Paused {
		return nil
	}
	here := make([]bool, t.MaxSeat+1)
	for _, n := range t.Nodes {
		here[n.Seat] = !slices.Contains(gone, n.ID)
	}
	away := func(seat unkai.Seat) bool { return !here[seat] }
	for b := range t.ReplicaSets {
		if s := &t.ReplicaSets[b]; len(s.Joining) > 0 && t.arrives(s.Replicas, s.Joining, away) {
			room--
		}
	}
	for i := range t.ReplicaSets {
		b := i * scattered % len(t.ReplicaSets)
		s := &t.ReplicaSets[b]
		if len(out) < room && len(s.Queued) > 0 && (t.arrives(s.Replicas, s.Queued, away) || t.lost(s.Replicas, t.passed)) {
			out = append(out, unkai.Bucket(b))
		}
	}
	return out
}

// arrives reports whether a bucket comes from one set to another while these are away; see
// Copied and Serves.
func (t *Topology) arrives(from, to []unkai.Seat, away func(unkai.Seat) bool) bool {
	return t.carries(from, to, away) && !slices.ContainsFunc(newcomers(from, to), away)
}

// carries reports whether enough of both sets are there.
func (t *Topology) carries(from, to []unkai.Seat, away func(unkai.Seat) bool) bool {
	_, write := t.needs(len(from))
	return alive(from, away) > len(from)-write && t.spareOf(to, away) >= 0
}

// newcomers are those of a set that are not in the one before. A bucket waits for all of
// them, though a quorum were enough: else one that has died would be counted as a replica,
// and whoever has one would forget it.
func newcomers(from, to []unkai.Seat) []unkai.Seat { return without(to, from) }

// CanMigrateWithout reports whether a bucket on its way to a joining set arrives there also if a node
// can do nothing but be there, when all others that hold it do what they are to.
func (t *Topology) CanMigrateWithout(b unkai.Bucket, id unkai.NodeID) bool {
	s := &t.ReplicaSets[b]
	return len(s.Joining) > 0 && t.carries(s.Replicas, s.Joining, func(seat unkai.Seat) bool {
		n, ok := t.NodeBySeat(seat)
		return !ok || n.ID == id
	})
}

// start has queued buckets copied whose turn has come.
func (t *Topology) start(room int, gone []unkai.NodeID) {
	for _, b := range t.StartableBuckets(room, gone...) {
		s := &t.ReplicaSets[b]
		to := s.Queued
		if s.Queued = nil; !t.lost(s.Replicas, t.passed) { // else it would never arrive; see Change.GiveUpLost
			s.Joining, s.Epoch = to, t.Epoch
		}
	}
}

// AdvanceMigrations is the topology in which buckets that are copied are switched to their joining sets,
// those that are released have left their old ones, and queued ones are copied, as long as that
// are not more than room. Size gives what was brought
// of a bucket to each new replica, in bytes, for the account of the job; nil: nobody knows;
// less than none: nobody has counted, and it is taken for as much as the plan has in the mean.
// For gone see Startable.
func (t *Topology) AdvanceMigrations(copied, released []unkai.Bucket, room int, size func(unkai.Bucket) int64, gone ...unkai.NodeID) Topology {
	next := t.next()
	for _, b := range copied {
		if s := &next.ReplicaSets[b]; len(s.Joining) > 0 {
			if next.Job != nil {
				next.Job.Migrated.add(s, b, next.Job.guess(size))
			}
			*s = ReplicaSet{Epoch: next.Epoch, Replicas: s.Joining, Leaving: s.Replicas, PendingDelete: s.PendingDelete}
		}
	}
	for _, b := range released {
		if s := &next.ReplicaSets[b]; len(s.Leaving) > 0 && s.Epoch != next.Epoch {
			*s = ReplicaSet{Epoch: next.Epoch, Replicas: s.Replicas, PendingDelete: next.pendingDelete(s, s.Leaving)}
		}
	}
	next.start(room, gone)
	return next
}

// IsCopied reports whether a bucket may be switched to its joining set, when the replicas of these seats have each said, under the epoch of the
// bucket, that of every key what they hold, or something after it, is durable at
// enough of the joining set.
//
// N−W+1 of the present set are needed: those refuse what comes of an older
// epoch, so fewer than W are left that could accept it, and whatever W ever
// accepted is among what these hold.
func (t *Topology) IsCopied(b unkai.Bucket, settled []unkai.Seat) bool {
	s := &t.ReplicaSets[b]
	if len(s.Joining) == 0 {
		return false
	}
	_, write := t.needs(len(s.Replicas))
	said := 0
	for _, seat := range s.Replicas {
		if slices.Contains(settled, seat) {
			said++
		}
	}
	return said >= len(s.Replicas)-write+1
}

// CanJoiningSetServe reports whether these seats are enough of a bucket's joining set to read
// and write it there, and all among them that were not in the present one.
func (t *Topology) CanJoiningSetServe(b unkai.Bucket, present []unkai.Seat) bool {
	s := &t.ReplicaSets[b]
	away := func(seat unkai.Seat) bool { return !slices.Contains(present, seat) }
	return t.spareOf(s.Joining, away) >= 0 && !slices.ContainsFunc(newcomers(s.Replicas, s.Joining), away)
}

// CanRelease reports whether so many replicas know of the epoch in which a bucket was
// switched that those who do not can neither answer a read nor accept anything
// without them: then the leaving set is not needed any more. It is as long as the
// replicas have lost their quorum for good.
func (t *Topology) CanRelease(b unkai.Bucket, heard []unkai.Seat) bool {
	s := &t.ReplicaSets[b]
	return len(s.Leaving) > 0 && t.outnumber(s.Leaving, heard) && (t.able(s.Replicas) || !t.anySeated(s.Leaving))
}

// able reports whether a set has not lost its quorums for good.
func (t *Topology) able(set []unkai.Seat) bool {
	return t.spareOf(set, t.passed) >= 0
}

// outnumber reports whether the seats of a set that have heard of an epoch are so
// many that the others are no quorum. A seat that has passed says nothing any more.
func (t *Topology) outnumber(set, heard []unkai.Seat) bool {
	read, write := t.needs(len(set))
	not := 0
	for _, seat := range set {
		if !slices.Contains(heard, seat) && t.anySeated([]unkai.Seat{seat}) {
			not++
		}
	}
	return not < min(read, write)
}

// IsFenced reports whether so many replicas of every bucket have heard of this
// topology that under an earlier one nothing can be read or written any more.
func (t *Topology) IsFenced(heard []unkai.Seat) bool {
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		if !t.outnumber(s.Replicas, heard) || len(s.Joining) > 0 && !t.outnumber(s.Joining, heard) || len(s.Leaving) > 0 && !t.outnumber(s.Leaving, heard) {
			return false
		}
	}
	return true
}

// pendingDelete are those of a set once those who go hold it no more.
func (t *Topology) pendingDelete(s *ReplicaSet, gone []unkai.Seat) (out []unkai.Seat) {
	for _, list := range [][]unkai.Seat{s.PendingDelete, gone} {
		for _, seat := range list {
			if _, ok := t.NodeBySeat(seat); ok && !slices.Contains(s.Replicas, seat) && !slices.Contains(out, seat) {
				out = append(out, seat)
			}
		}
	}
	return out
}

// PendingDeletes are the buckets of which a seat has yet to delete its copy.
func (t *Topology) PendingDeletes(seat unkai.Seat) (out []unkai.Bucket) {
	for b := range t.ReplicaSets {
		if slices.Contains(t.ReplicaSets[b].PendingDelete, seat) {
			out = append(out, unkai.Bucket(b))
		}
	}
	return out
}

// HasPendingDeletes reports whether some node has a copy left to delete.
func (t *Topology) HasPendingDeletes() bool {
	return slices.ContainsFunc(t.ReplicaSets, func(s ReplicaSet) bool { return t.anySeated(s.PendingDelete) })
}

// ConfirmDeletes is the topology in which each seat has deleted its copies of these buckets: it may
// join them again.
func (t *Topology) ConfirmDeletes(buckets map[unkai.Seat][]unkai.Bucket) Topology {
	next := t.next()
	for seat, list := range buckets {
		for _, b := range list {
			s := &next.ReplicaSets[b]
			s.PendingDelete = slices.DeleteFunc(slices.Clone(s.PendingDelete), func(x unkai.Seat) bool { return x == seat })
			if len(s.PendingDelete) == 0 {
				s.PendingDelete = nil
			}
		}
	}
	return next
}
