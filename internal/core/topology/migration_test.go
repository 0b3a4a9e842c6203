package topology

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

func countSets(top Topology, f func(*ReplicaSet) bool) (n int) {
	for b := range top.ReplicaSets {
		if f(&top.ReplicaSets[b]) {
			n++
		}
	}
	return n
}

func isJoining(s *ReplicaSet) bool { return len(s.Joining) > 0 }
func isQueued(s *ReplicaSet) bool  { return len(s.Queued) > 0 }

// newAttachJob returns a three-node cluster that is attaching a fourth node, with all migrations
// still queued.
func newAttachJob(t *testing.T) (top Topology, moving int) {
	t.Helper()
	top = newThreeNodeCluster(t)
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1}))
	before := top
	top = mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{4}}, nil, 1))
	for b := range top.ReplicaSets {
		if top.ReplicaSets[b].Epoch != before.ReplicaSets[b].Epoch || top.Route(kv.Bucket(b)).Migrating {
			t.Fatalf("bucket %d has already started migrating: %+v", b, top.ReplicaSets[b])
		}
	}
	if moving = countSets(top, isQueued); moving < 8 || moving != top.CountMigrating() || moving != top.Job.Planned.Buckets {
		t.Fatalf("got %d queued, %d migrating and %d planned buckets", moving, top.CountMigrating(), top.Job.Planned.Buckets)
	}
	return top, moving
}

// The number of concurrent migrations is limited. A bucket gets a new epoch when it starts
// migrating, and not while it is queued.
func TestBucketsMigrateInWaves(t *testing.T) {
	top, moving := newAttachJob(t)
	all := make([]kv.Bucket, top.Buckets)
	for b := range all {
		all[b] = kv.Bucket(b)
	}
	for top.CountMigrating() > 0 {
		next := mustSeal(t)(top.AdvanceMigrations(all, all, 3, nil), nil)
		for b := range next.ReplicaSets {
			prev, cur := &top.ReplicaSets[b], &next.ReplicaSets[b]
			changed := isJoining(prev) != isJoining(cur) || len(prev.Leaving) != len(cur.Leaving) || isQueued(prev) != isQueued(cur)
			if changed != (cur.Epoch == next.Epoch) || !changed && cur.Epoch != prev.Epoch {
				t.Fatalf("bucket %d: %+v, and then %+v", b, prev, cur)
			}
		}
		if n := countSets(next, isJoining); n > 3 || n != min(3, moving-next.Job.Migrated.Buckets) {
			t.Fatalf("%d buckets are joining after %d of %d have migrated", n, next.Job.Migrated.Buckets, moving)
		}
		if next.Epoch > 100 {
			t.Fatal("the migrations did not finish")
		}
		top = next
	}
	if top.Job.Migrated.Buckets != moving {
		t.Errorf("%d of %d buckets have moved", top.Job.Migrated.Buckets, moving)
	}
}

// A paused job starts no migration. Cancelling creates pending deletes only for buckets that had
// started.
func TestPausedOrCancelledJobStartsNoMigrations(t *testing.T) {
	top, moving := newAttachJob(t)
	top = mustSeal(t)(top.AdvanceMigrations(nil, nil, 3, nil), nil)
	paused := mustSeal(t)(top.PauseJob(1))
	if next := mustSeal(t)(paused.AdvanceMigrations(nil, nil, 100, nil), nil); countSets(next, isJoining) != 3 || len(paused.StartableBuckets(100)) > 0 {
		t.Errorf("got %d joining buckets, want 3", countSets(next, isJoining))
	}
	resumed := mustSeal(t)(paused.ResumeJob(2))
	if n := len(resumed.StartableBuckets(100)); n != moving-3 || len(resumed.StartableBuckets(3)) > 0 || len(resumed.StartableBuckets(4)) != 1 {
		t.Errorf("got %d startable buckets, want %d", n, moving-3)
	}
	cancelled := mustSeal(t)(resumed.CancelJob())
	n, _ := cancelled.Node(4)
	if got := len(cancelled.PendingDeletes(n.Seat)); got != 3 || cancelled.CountMigrating() > 0 || n.State != Recognised {
		t.Errorf("got %d pending deletes, %d migrating buckets and node state %v", got, cancelled.CountMigrating(), n.State)
	}
}

// If the target loses its data, the buckets migrate to its new incarnation.
func TestTargetLosesDataWhileBucketsAreQueued(t *testing.T) {
	top, moving := newAttachJob(t)
	top = mustSeal(t)(top.AdvanceMigrations(nil, nil, 3, nil), nil)
	top = mustSeal(t)(top.StartNewIncarnation(4))
	if countSets(top, isQueued)+countSets(top, isJoining) > 0 || !top.Job.HasDeferred {
		t.Fatalf("%d buckets wait for a retired seat", countSets(top, isQueued)+countSets(top, isJoining))
	}
	top = runJob(t, top)
	requireFullyReplicated(t, top)
	if h := top.JobHistory[0]; h.Migrated.Buckets != moving || h.Planned != h.Migrated {
		t.Errorf("planned %+v, moved %+v of %d", h.Planned, h.Migrated, moving)
	}
}

// A queued bucket that has lost its quorum does not start, because its data cannot be copied. One
// that has lost all replicas starts empty on its target set.
func TestQuorumLostWhileBucketsAreQueued(t *testing.T) {
	top, _ := newAttachJob(t)
	top = mustSeal(t)(top.StartNewIncarnation(1))
	top = mustSeal(t)(top.StartNewIncarnation(2))
	if next := mustSeal(t)(top.AdvanceMigrations(nil, nil, 100, nil), nil); countSets(next, isJoining) > 0 || countSets(next, isQueued) > 0 {
		t.Errorf("got %d joining and %d queued buckets, want none", countSets(next, isJoining), countSets(next, isQueued))
	}
	top = mustSeal(t)(top.StartNewIncarnation(3))
	for b := range top.ReplicaSets {
		if s := &top.ReplicaSets[b]; isQueued(s) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
}

// A bucket stays queued, and so writable, if its target or too many replicas are down. A blocked
// migration that has already started does not count toward the limit.
func TestBlockedMigrationsDoNotStart(t *testing.T) {
	top := newThreeNodeCluster(t)
	for id := kv.NodeID(4); id <= 5; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{4, 5}}, nil, 1))
	moving := countSets(top, isQueued)
	dead := []kv.NodeID{1, 4}
	isBlocked := func(s *ReplicaSet, to []kv.Seat) bool { // Seats 1 and 4 are down.
		countUp := func(set []kv.Seat) int { return len(subtractSeats(set, []kv.Seat{1, 4})) }
		return countUp(s.Replicas) < 2 || countUp(to) < 2 || slices.Contains(to, 4)
	}
	blocked := countSets(top, func(s *ReplicaSet) bool { return isQueued(s) && isBlocked(s, s.Queued) })
	if blocked == 0 || blocked == moving {
		t.Fatalf("%d of %d buckets are blocked, want some but not all", blocked, moving)
	}
	next := mustSeal(t)(top.AdvanceMigrations(nil, nil, top.Buckets, nil, dead...), nil)
	if n := countSets(next, isQueued); n != blocked || countSets(next, func(s *ReplicaSet) bool { return isJoining(s) && isBlocked(s, s.Joining) }) > 0 {
		t.Errorf("got %d queued buckets, want %d", n, blocked)
	}
	if out := top.StartableBuckets(top.Buckets, 1, 2); len(out) > 0 {
		t.Errorf("%d buckets with one live replica are startable", len(out))
	}
	if next = mustSeal(t)(next.AdvanceMigrations(nil, nil, top.Buckets, nil), nil); countSets(next, isQueued) > 0 {
		t.Error("buckets are still queued although all nodes are up")
	}
	// The blocked buckets had started before the nodes went down.
	stuck := top
	stuck.ReplicaSets = slices.Clone(top.ReplicaSets)
	for b := range stuck.ReplicaSets {
		if s := &stuck.ReplicaSets[b]; isQueued(s) && isBlocked(s, s.Queued) {
			s.Joining, s.Queued, s.Epoch = s.Queued, nil, stuck.Epoch
		}
	}
	if n := len(stuck.StartableBuckets(2, dead...)); n != 2 {
		t.Errorf("got %d startable buckets with %d stuck, want 2", n, blocked)
	}
	if n := len(stuck.StartableBuckets(blocked)); n != 0 {
		t.Errorf("%d buckets are startable beyond the limit", n)
	}
}

// Giving up a replica changes a queued bucket's set. The bucket needs a new epoch, or requests
// would still go to that replica.
func TestGiveUpLostRaisesBucketEpoch(t *testing.T) {
	top := newThreeNodeCluster(t)
	for id := kv.NodeID(4); id <= 5; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = runJob(t, mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{4, 5}}, nil, 1)))
	before, shrunk := top, 0
	top = mustSeal(t)(top.StartJob(Change{Kind: KindDetach, Nodes: []kv.NodeID{1, 2}, GiveUpLost: true}, nil, 1, 1, 2))
	for b := range top.ReplicaSets {
		prev, cur := &before.ReplicaSets[b], &top.ReplicaSets[b]
		changed := !hasSameMembers(prev.Replicas, cur.Replicas)
		if changed != (cur.Epoch == top.Epoch) || !changed && cur.Epoch != prev.Epoch {
			t.Errorf("bucket %d: %+v, and then %+v", b, prev, cur)
		}
		if changed && isQueued(cur) {
			shrunk++
		}
	}
	if shrunk == 0 {
		t.Error("no queued bucket gave up a replica")
	}
}

func TestSealRejectsQueuedAndJoining(t *testing.T) {
	top, _ := newAttachJob(t)
	b := slices.IndexFunc(top.ReplicaSets, func(s ReplicaSet) bool { return isQueued(&s) })
	top.ReplicaSets = slices.Clone(top.ReplicaSets)
	top.ReplicaSets[b].Joining = top.ReplicaSets[b].Queued
	if err := top.Seal(); err == nil {
		t.Error("sealed a bucket that is both joining and queued")
	}
}

// A quorum of the joining set is not enough without the new replica. It would count as a replica
// while a node with a complete copy deleted it.
func TestSwitchWaitsForNewReplicas(t *testing.T) {
	top, _ := newAttachJob(t)
	top = mustSeal(t)(top.AdvanceMigrations(nil, nil, top.Buckets, nil), nil)
	all, oldSeats := []kv.Seat{1, 2, 3, 4}, []kv.Seat{1, 2, 3}
	joining := 0
	for b := range top.ReplicaSets {
		s, bucket := &top.ReplicaSets[b], kv.Bucket(b)
		if !isJoining(s) {
			continue
		}
		joining++
		if !slices.Contains(s.Joining, 4) || !top.IsCopied(bucket, oldSeats) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
		if top.CanJoiningSetServe(bucket, oldSeats) || !top.CanJoiningSetServe(bucket, all) {
			t.Errorf("bucket %d is switched without node 4: %v, with it: %v", b, top.CanJoiningSetServe(bucket, oldSeats), top.CanJoiningSetServe(bucket, all))
		}
		if !top.CanJoiningSetServe(bucket, slices.DeleteFunc(slices.Clone(all), func(x kv.Seat) bool { return x == s.Joining[0] && x != 4 })) {
			t.Errorf("bucket %d waits for a node that is already a replica", b)
		}
	}
	if joining == 0 {
		t.Error("no bucket is migrating")
	}
}

// Each wave must use all senders, because a single sender would take several times as long.
func TestWaveIsSpreadOverSenders(t *testing.T) {
	one := New(1, 1024, 3, 2, 2, Node{ID: 1, Weight: 1})
	top := mustSeal(t)(one.Bootstrap(Node{ID: 2, Weight: 1}, Node{ID: 3, Weight: 1}))
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1}))
	top = mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{4}}, nil, 1))
	senders := func(list []kv.Bucket) (out [4]float64) {
		for _, b := range list {
			out[top.ReplicaSets[b].Replicas[0]] += 1 / float64(len(list))
		}
		return out
	}
	overall, wave := senders(top.StartableBuckets(top.Buckets)), senders(top.StartableBuckets(top.Buckets/16))
	for seat := 1; seat <= 3; seat++ {
		if wave[seat] < overall[seat]/2 {
			t.Errorf("seat %d sends %.2f of all buckets, but %.2f of the first wave", seat, overall[seat], wave[seat])
		}
	}
}
