package topology

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
)

// quorumModel decides which quorums some seats form in a cluster from clusterOf.
type quorumModel struct{ n, r, w int }

var quorumModels = []quorumModel{{3, 2, 2}, {3, 1, 3}, {3, 3, 2}}

var activeSeats = []kv.Seat{1, 2, 3, 4, 5}

func (q quorumModel) clusterOf(sets ...string) Topology {
	top := clusterOf(len(activeSeats), sets...)
	top.N, top.R, top.W = q.n, q.r, q.w
	return top
}

// quorums reports whether the given seats include a read quorum and a write quorum of set.
func (q quorumModel) quorums(set, seats []kv.Seat) (reads, writes bool) {
	count := len(set) - len(subtractSeats(set, seats))
	if len(set) != q.n {
		return 2*count > len(set), 2*count > len(set)
	}
	return count >= q.r, count >= q.w
}

func (q quorumModel) canServe(set, seats []kv.Seat) bool {
	reads, writes := q.quorums(set, seats)
	return reads && writes
}

// isFenced reports whether the active seats that are not informed can neither read nor write.
func (q quorumModel) isFenced(set, informed []kv.Seat) bool {
	reads, writes := q.quorums(set, subtractSeats(activeSeats, informed))
	return !reads && !writes
}

// holdAllWrites reports whether no write can have succeeded without the given seats.
func (q quorumModel) holdAllWrites(set, seats []kv.Seat) bool {
	_, writes := q.quorums(set, subtractSeats(set, seats))
	return !writes
}

// canTakeOver reports whether the target has its quorums and all of its new replicas.
func (q quorumModel) canTakeOver(current, target, up []kv.Seat) bool {
	return q.canServe(target, up) && len(subtractSeats(target, slices.Concat(current, up))) == 0
}

// hasLostQuorum reports whether the active seats cannot write, or may lack a write.
func (q quorumModel) hasLostQuorum(set []kv.Seat) bool {
	_, writes := q.quorums(set, activeSeats)
	return !writes || !q.holdAllWrites(set, activeSeats)
}

// Each step of a migration waits for exactly the seats that make it safe.
func TestMigrationStepsWaitForTheirQuorums(t *testing.T) {
	sets := []string{
		"123", "189", "789",
		"123 joining 124", "123 joining 345", "129 joining 124", "12 joining 123", "123 joining 12", "1 joining 2",
		"123 queued 124", "123 queued 345", "129 queued 124", "189 queued 123", "123 queued 12",
		"124 leaving 123", "345 leaving 129", "189 leaving 234", "189 leaving 789", "123 leaving 12",
	}
	for _, q := range quorumModels {
		for _, text := range sets {
			top, s := q.clusterOf(text), parseSet(text)
			top.Job = &Job{}
			for _, seats := range subsetsOf(activeSeats...) {
				check := func(name string, got, want bool) {
					if got != want {
						t.Errorf("%+v, %s, seats %v: %s = %t", q, text, seats, name, got)
					}
				}
				check("IsCopied", top.IsCopied(0, seats), isJoining(&s) && q.holdAllWrites(s.Replicas, seats))
				check("CanJoiningSetServe", top.CanJoiningSetServe(0, seats),
					q.canTakeOver(s.Replicas, s.Joining, seats))

				hasOldCopies := len(subtractSeats(s.Leaving, activeSeats)) < len(s.Leaving)
				needsOldSet := hasOldCopies && !q.canServe(s.Replicas, activeSeats)
				check("CanRelease", top.CanRelease(0, seats),
					s.Leaving != nil && q.isFenced(s.Leaving, seats) && !needsOldSet)
				check("IsFenced", top.IsFenced(seats),
					q.isFenced(s.Replicas, seats) && q.isFenced(s.Joining, seats) && q.isFenced(s.Leaving, seats))

				var dead nodeList
				for _, seat := range subtractSeats(activeSeats, seats) {
					dead = append(dead, kv.NodeID(seat))
				}
				canFinish := q.holdAllWrites(s.Replicas, seats) && q.canTakeOver(s.Replicas, s.Queued, seats)
				check("StartableBuckets", len(top.StartableBuckets(1, dead...)) == 1,
					isQueued(&s) && (canFinish || q.hasLostQuorum(s.Replicas)))
				if len(dead) == 1 {
					check("CanMigrateWithout", top.CanMigrateWithout(0, dead[0]),
						q.holdAllWrites(s.Replicas, seats) && q.canServe(s.Joining, seats))
				}
			}
		}
	}
}

// A bucket takes one step per epoch, so that the old replicas can learn of the switch before the release.
func TestAdvanceMigrationsTakesOneStep(t *testing.T) {
	for before, want := range map[string]string{
		"123":                         "123",
		"123 queued 124":              "123 joining 124",
		"123 joining 124 deleting 5":  "124 leaving 123 deleting 5",
		"124 leaving 123 deleting 5":  "124 deleting 53",
		"124 leaving 139 deleting 35": "124 deleting 35",
	} {
		top := clusterOf(5, before)
		top.Job = &Job{}
		next := sealed(t, top.AdvanceMigrations(allBuckets(1), allBuckets(1), top.Buckets, nil))
		if got := formatSet(next.ReplicaSets[0]); got != want {
			t.Errorf("%s became %s, want %s", before, got, want)
		}
	}
}

func TestConfirmDeletesKeepsOtherSeatsAndBuckets(t *testing.T) {
	top := clusterOf(5, "123 deleting 45")
	next := top.ConfirmDeletes(map[kv.Seat][]kv.Bucket{4: {0, 1}, 5: {1}})
	for b, want := range []string{"123 deleting 5", "123", "123 deleting 45"} {
		if got := formatSet(next.ReplicaSets[b]); got != want {
			t.Errorf("bucket %d: got %s, want %s", b, got, want)
		}
	}
}

// A route lists each node once. A value needs both sets of a migration unless it predates the bucket's epoch.
func TestChosenValueNeedsQuorumOfEachSet(t *testing.T) {
	for text, members := range map[string]nodeList{
		"123":             {1, 2, 3},
		"123 queued 145":  {1, 2, 3},
		"123 joining 145": {1, 2, 3, 4, 5},
		"312 leaving 349": {3, 1, 2, 4, 0},
	} {
		for _, q := range quorumModels {
			route, s := sealed(t, q.clusterOf(text)).Route(0), parseSet(text)
			if !slices.Equal(route.Members, members) {
				t.Fatalf("%s: got the members %v, want %v", text, route.Members, members)
			}
			other := slices.Concat(s.Joining, s.Leaving)
			for _, holders := range subsetsOf(activeSeats...) {
				matching := maskOfSeats(route, holders)
				_, isOnCurrent := q.quorums(s.Replicas, holders)
				_, isOnOther := q.quorums(other, holders)
				isOnBoth := isOnCurrent && (isOnOther || other == nil)
				isOldChosen, isNewChosen := route.IsChosen(setEpoch-1, matching), route.IsChosen(setEpoch, matching)
				if isOldChosen != isOnCurrent || isNewChosen != isOnBoth {
					t.Errorf("%+v, %s: wrong result for a value on %v", q, text, holders)
				}
			}
		}
	}
}

func maskOfSeats(r *Route, seats []kv.Seat) (mask quorum.Mask) {
	for i, id := range r.Members {
		if slices.Contains(seats, kv.Seat(id)) {
			mask = mask.With(i)
		}
	}
	return mask
}

// A node may hold the newest copy of a key unless the intact replicas of other nodes hold all writes.
func TestUncoveredBuckets(t *testing.T) {
	sets := []string{"123", "234", "129", "12", "1", "234 joining 134", "234 leaving 123", "234 deleting 1"}
	for _, q := range quorumModels {
		top := sealed(t, q.clusterOf(sets...))
		for _, intact := range subsetsOf[kv.Seat](2, 3, 4) {
			var want []kv.Bucket
			for b, s := range top.ReplicaSets {
				hasServed := slices.Contains(slices.Concat(s.Replicas, s.Leaving), 1)
				if hasServed && !q.holdAllWrites(s.Replicas, intact) {
					want = append(want, kv.Bucket(b))
				}
			}
			isIntact := func(id kv.NodeID, _ kv.Bucket) bool { // A retired seat and node 1 must not count.
				return id <= 1 || slices.Contains(intact, kv.Seat(id))
			}
			if got := top.UncoveredBuckets(1, isIntact); !slices.Equal(got, want) {
				t.Errorf("%+v, intact %v: got %v, want %v", q, intact, got, want)
			}
		}
	}
}
