package topology

import (
	"slices"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
)

// This file has the condition for each step of a migration, and the changes that take it. The package comment describes
// the steps, and ReplicaSet holds their state. The leader collects the nodes' progress, and applies those changes.

// CountMigrating returns the number of buckets that are queued, being copied or not yet released.
func (p *Placement) CountMigrating() (n int) {
	for b := range p.ReplicaSets {
		if s := &p.ReplicaSets[b]; !s.isStable() || len(s.Queued) > 0 {
			n++
		}
	}
	return n
}

// queueMigrations turns the joining sets that a change created into queued sets. A bucket that is
// otherwise unchanged keeps its epoch. One that gave up replicas keeps the new epoch.
func (p *Placement) queueMigrations(before *Topology) {
	for b := range p.ReplicaSets {
		s, prev := &p.ReplicaSets[b], &before.ReplicaSets[b]
		if len(s.Joining) == 0 {
			continue
		}
		s.Queued, s.Joining = s.Joining, nil
		if prev.isStable() && slices.Equal(s.Replicas, prev.Replicas) {
			s.Epoch = prev.Epoch
		}
	}
}

// bucketStride is odd and the number of buckets is a power of two, so stepping by it visits every bucket.
// Adjacent buckets usually have the same sender, and starting them together would leave the other nodes idle.
const bucketStride = 619

const _ = uint64(bucketStride%2 - 1)

// StartableBuckets returns the queued buckets that can start copying now, if at most limit buckets
// are copied concurrently. A bucket whose copy cannot finish without the dead nodes stays queued.
// If such a bucket has already started, it does not count toward the limit.
// The result also includes queued buckets that have permanently lost their quorum, so that startQueued cancels
// their migrations.
func (t *Topology) StartableBuckets(limit int, dead ...kv.NodeID) (out []kv.Bucket) {
	if t.Job == nil || t.Job.Paused {
		return nil
	}
	isDown := t.seatIsDownFunc(func(id kv.NodeID) bool { return !slices.Contains(dead, id) })
	for b := range t.ReplicaSets {
		if s := &t.ReplicaSets[b]; len(s.Joining) > 0 && t.canFinishMigration(s.Replicas, s.Joining, isDown) {
			limit--
		}
	}
	for i := range t.ReplicaSets {
		b := i * bucketStride % len(t.ReplicaSets)
		s := &t.ReplicaSets[b]
		if len(out) < limit && len(s.Queued) > 0 &&
			(t.canFinishMigration(s.Replicas, s.Queued, isDown) || t.isQuorumLost(s.Replicas, t.isRetired)) {
			out = append(out, kv.Bucket(b))
		}
	}
	return out
}

// canFinishMigration reports whether a bucket can migrate between two sets despite the seats that
// are down. See IsCopied and CanJoiningSetServe.
func (p *Placement) canFinishMigration(from, to []kv.Seat, isDown func(kv.Seat) bool) bool {
	return p.canCopy(from, to, isDown) && !slices.ContainsFunc(addedReplicas(from, to), isDown)
}

// canCopy reports whether N-W+1 replicas of from and a quorum of to are up.
func (p *Placement) canCopy(from, to []kv.Seat, isDown func(kv.Seat) bool) bool {
	_, write := p.quorumSizes(len(from))
	return countAlive(from, isDown) > len(from)-write && p.countSpareReplicas(to, isDown) >= 0
}

// addedReplicas returns the seats of to that are not in from. A migration waits for all of them,
// although a quorum would be safe. Otherwise a dead node would count as a replica while a live node
// deleted its copy.
func addedReplicas(from, to []kv.Seat) []kv.Seat { return subtractSeats(to, from) }

// CanMigrateWithout reports whether bucket b can be copied to its joining set if node id is up but
// does not contribute, provided that all other replicas do.
func (p *Placement) CanMigrateWithout(b kv.Bucket, id kv.NodeID) bool {
	s := &p.ReplicaSets[b]
	return len(s.Joining) > 0 && p.canCopy(s.Replicas, s.Joining, func(seat kv.Seat) bool {
		n, ok := p.NodeBySeat(seat)
		return !ok || n.ID == id
	})
}

// startQueued turns the queued sets of the StartableBuckets into joining sets.
func (t *Topology) startQueued(limit int, dead []kv.NodeID) {
	for _, b := range t.StartableBuckets(limit, dead...) {
		s := &t.ReplicaSets[b]
		to := s.Queued
		s.Queued = nil
		if !t.isQuorumLost(s.Replicas, t.isRetired) { // Otherwise it could never finish; see Change.GiveUpLost.
			s.Joining, s.Epoch = to, t.Epoch
		}
	}
}

// AdvanceMigrations switches the copied buckets to their joining sets, drops the leaving sets of
// the released buckets, and starts queued buckets. See StartableBuckets for limit and dead.
//
// For the job's progress, size returns the bytes of a bucket that each new replica received. It is
// nil if sizes are unknown. A negative result is replaced by the plan's average.
func (t *Topology) AdvanceMigrations(
	copied, released []kv.Bucket, limit int, size func(kv.Bucket) int64, dead ...kv.NodeID,
) Topology {
	next := t.cloneNext()
	for _, b := range copied {
		if s := &next.ReplicaSets[b]; len(s.Joining) > 0 {
			if next.Job != nil {
				next.Job.Migrated.addBucket(s, b, next.Job.withSizeFallback(size))
			}
			*s = ReplicaSet{Epoch: next.Epoch, Replicas: s.Joining, Leaving: s.Replicas, PendingDelete: s.PendingDelete}
		}
	}
	for _, b := range released {
		// A set with next.Epoch has only just switched. Its old replicas must see that before it can be released.
		if s := &next.ReplicaSets[b]; len(s.Leaving) > 0 && s.Epoch != next.Epoch {
			next.settle(s, s.Replicas, s.Leaving)
		}
	}
	next.startQueued(limit, dead)
	return next
}

// IsCopied reports whether bucket b can switch to its joining set. Each seat in finished must have
// reported, in the bucket's epoch, that its version of every key, or a later one, is durable on a
// quorum of the joining set.
//
// It takes N-W+1 current replicas. They reject requests from older epochs, which leaves fewer than
// W replicas that could accept one. They also hold every value that W replicas ever accepted.
func (p *Placement) IsCopied(b kv.Bucket, finished []kv.Seat) bool {
	s := &p.ReplicaSets[b]
	if len(s.Joining) == 0 {
		return false
	}
	_, write := p.quorumSizes(len(s.Replicas))
	count := sliceutil.Count(s.Replicas, func(seat kv.Seat) bool { return slices.Contains(finished, seat) })
	return count >= len(s.Replicas)-write+1
}

// CanJoiningSetServe reports whether the available seats include read and write quorums of bucket
// b's joining set and all of its new replicas.
func (p *Placement) CanJoiningSetServe(b kv.Bucket, available []kv.Seat) bool {
	s := &p.ReplicaSets[b]
	isDown := func(seat kv.Seat) bool { return !slices.Contains(available, seat) }
	return p.countSpareReplicas(s.Joining, isDown) >= 0 &&
		!slices.ContainsFunc(addedReplicas(s.Replicas, s.Joining), isDown)
}

// CanRelease reports whether bucket b's leaving set can be dropped. informed are the seats that
// have seen the epoch of the switch. The other old replicas must be too few for a read or write
// quorum. If the new replicas have permanently lost their quorum, the leaving set is kept for its data, unless all
// its seats are retired too.
func (p *Placement) CanRelease(b kv.Bucket, informed []kv.Seat) bool {
	s := &p.ReplicaSets[b]
	return len(s.Leaving) > 0 && p.canBlockQuorum(s.Leaving, informed) &&
		(p.canFormQuorum(s.Replicas) || !p.hasActiveSeat(s.Leaving))
}

// canFormQuorum reports whether set has enough active seats for its read and write quorums.
func (p *Placement) canFormQuorum(set []kv.Seat) bool {
	return p.countSpareReplicas(set, p.isRetired) >= 0
}

// canBlockQuorum reports whether the seats of set that are not informed are too few for any quorum.
// Retired seats cannot respond and are not counted.
func (p *Placement) canBlockQuorum(set, informed []kv.Seat) bool {
	read, write := p.quorumSizes(len(set))
	isUninformed := func(seat kv.Seat) bool { return !slices.Contains(informed, seat) && !p.isRetired(seat) }
	uninformed := sliceutil.Count(set, isUninformed)
	return uninformed < min(read, write)
}

// IsFenced reports whether so many replicas of every bucket have seen this topology that no read or
// write can succeed under an earlier one.
func (p *Placement) IsFenced(informed []kv.Seat) bool {
	for b := range p.ReplicaSets {
		s := &p.ReplicaSets[b]
		if !p.canBlockQuorum(s.Replicas, informed) {
			return false
		}
		if len(s.Joining) > 0 && !p.canBlockQuorum(s.Joining, informed) {
			return false
		}
		if len(s.Leaving) > 0 && !p.canBlockQuorum(s.Leaving, informed) {
			return false
		}
	}
	return true
}

// settle makes s a stable set of the seats in keep, from the current epoch on. The other seats in dropped must delete
// their copies.
func (p *Placement) settle(s *ReplicaSet, keep, dropped []kv.Seat) {
	*s = ReplicaSet{Epoch: p.Epoch, Replicas: keep, PendingDelete: s.PendingDelete}
	s.PendingDelete = p.mergePendingDeletes(s, dropped)
}

// mergePendingDeletes returns s.PendingDelete plus dropped, without retired seats and current
// replicas.
func (p *Placement) mergePendingDeletes(s *ReplicaSet, dropped []kv.Seat) (out []kv.Seat) {
	for _, list := range [][]kv.Seat{s.PendingDelete, dropped} {
		for _, seat := range list {
			if _, ok := p.NodeBySeat(seat); ok && !slices.Contains(s.Replicas, seat) && !slices.Contains(out, seat) {
				out = append(out, seat)
			}
		}
	}
	return out
}

// PendingDeletes returns the buckets whose old copies seat has yet to delete.
func (p *Placement) PendingDeletes(seat kv.Seat) (out []kv.Bucket) {
	for b := range p.ReplicaSets {
		if slices.Contains(p.ReplicaSets[b].PendingDelete, seat) {
			out = append(out, kv.Bucket(b))
		}
	}
	return out
}

// HasPendingDeletes reports whether any node has yet to delete an old copy of a bucket.
func (p *Placement) HasPendingDeletes() bool {
	return slices.ContainsFunc(p.ReplicaSets, func(s ReplicaSet) bool { return p.hasActiveSeat(s.PendingDelete) })
}

// ConfirmDeletes records that each seat has deleted its copies of the listed buckets, so that it
// can receive them again.
func (t *Topology) ConfirmDeletes(buckets map[kv.Seat][]kv.Bucket) Topology {
	next := t.cloneNext()
	for seat, list := range buckets {
		for _, b := range list {
			s := &next.ReplicaSets[b]
			s.PendingDelete = subtractSeats(s.PendingDelete, []kv.Seat{seat})
		}
	}
	return next
}
