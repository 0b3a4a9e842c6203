package topology

import (
	"slices"
	"testing"

	"unkai"
)

// setsThat is in how many sets something is true.
func setsThat(top Topology, f func(*ReplicaSet) bool) (n int) {
	for b := range top.ReplicaSets {
		if f(&top.ReplicaSets[b]) {
			n++
		}
	}
	return n
}

func joins(s *ReplicaSet) bool { return len(s.Joining) > 0 }
func due(s *ReplicaSet) bool   { return len(s.Queued) > 0 }

// attaching is a cluster of three to which a fourth is being attached: nothing has set
// out, and all that will has its turn to come.
func attaching(t *testing.T) (top Topology, moving int) {
	t.Helper()
	top = three(t)
	top = sealed(t)(top.Join(Node{ID: 4, Weight: 1}))
	before := top
	top = sealed(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{4}}, nil, 1))
	for b := range top.ReplicaSets {
		if top.ReplicaSets[b].Epoch != before.ReplicaSets[b].Epoch || top.Route(unkai.Bucket(b)).Migrating {
			t.Fatalf("bucket %d is not at rest: %+v", b, top.ReplicaSets[b])
		}
	}
	if moving = setsThat(top, due); moving < 8 || moving != top.CountMigrating() || moving != top.Job.Planned.Buckets {
		t.Fatalf("%d buckets have their turn to come, %d move, %d are planned", moving, top.CountMigrating(), top.Job.Planned.Buckets)
	}
	return top, moving
}

// Not more than so many are on their way to joining sets at once, and each has the epoch
// in which it set out; those who wait are as they were.
func TestBucketsSetOutByTurns(t *testing.T) {
	top, moving := attaching(t)
	all := make([]unkai.Bucket, top.Buckets)
	for b := range all {
		all[b] = unkai.Bucket(b)
	}
	for top.CountMigrating() > 0 {
		next := sealed(t)(top.AdvanceMigrations(all, all, 3, nil), nil)
		for b := range next.ReplicaSets {
			was, is := &top.ReplicaSets[b], &next.ReplicaSets[b]
			changed := joins(was) != joins(is) || len(was.Leaving) != len(is.Leaving) || due(was) != due(is)
			if changed != (is.Epoch == next.Epoch) || !changed && is.Epoch != was.Epoch {
				t.Fatalf("bucket %d: %+v, and then %+v", b, was, is)
			}
		}
		if n := setsThat(next, joins); n > 3 || n != min(3, moving-next.Job.Migrated.Buckets) {
			t.Fatalf("%d are on their way to joining sets, %d of %d have moved", n, next.Job.Migrated.Buckets, moving)
		}
		if next.Epoch > 100 {
			t.Fatal("they do not arrive")
		}
		top = next
	}
	if top.Job.Migrated.Buckets != moving {
		t.Errorf("%d of %d buckets have moved", top.Job.Migrated.Buckets, moving)
	}
}

// A paused job sends nothing on its way, and a cancelled one has nobody forget what did
// not set out.
func TestNoTurnsInAPausedOrCancelledJob(t *testing.T) {
	top, moving := attaching(t)
	top = sealed(t)(top.AdvanceMigrations(nil, nil, 3, nil), nil)
	paused := sealed(t)(top.PauseJob(1))
	if next := sealed(t)(paused.AdvanceMigrations(nil, nil, 100, nil), nil); setsThat(next, joins) != 3 || len(paused.StartableBuckets(100)) > 0 {
		t.Errorf("%d buckets set out", setsThat(next, joins))
	}
	resumed := sealed(t)(paused.ResumeJob(2))
	if n := len(resumed.StartableBuckets(100)); n != moving-3 || len(resumed.StartableBuckets(3)) > 0 || len(resumed.StartableBuckets(4)) != 1 {
		t.Errorf("%d of %d may set out", n, moving-3)
	}
	cancelled := sealed(t)(resumed.CancelJob())
	n, _ := cancelled.Node(4)
	if got := len(cancelled.PendingDeletes(n.Seat)); got != 3 || cancelled.CountMigrating() > 0 || n.State != Recognised {
		t.Errorf("%d buckets to forget, %d move, the node is %v", got, cancelled.CountMigrating(), n.State)
	}
}

// Whom they wait for has lost what it held: they are sent to its new incarnation.
func TestRebirthBeforeTheTurn(t *testing.T) {
	top, moving := attaching(t)
	top = sealed(t)(top.AdvanceMigrations(nil, nil, 3, nil), nil)
	top = sealed(t)(top.StartNewIncarnation(4))
	if setsThat(top, due)+setsThat(top, joins) > 0 || !top.Job.HasDeferred {
		t.Fatalf("%d wait for an incarnation that has passed", setsThat(top, due)+setsThat(top, joins))
	}
	top = run(t, top)
	whole(t, top)
	if h := top.JobHistory[0]; h.Migrated.Buckets != moving || h.Planned != h.Migrated {
		t.Errorf("planned %+v, moved %+v of %d", h.Planned, h.Migrated, moving)
	}
}

// A set that has lost its quorum for good before its turn does not set out: nobody could
// bring what it held. One that has lost all begins where it was to go.
func TestLossBeforeTheTurn(t *testing.T) {
	top, _ := attaching(t)
	top = sealed(t)(top.StartNewIncarnation(1))
	top = sealed(t)(top.StartNewIncarnation(2))
	if next := sealed(t)(top.AdvanceMigrations(nil, nil, 100, nil), nil); setsThat(next, joins) > 0 || setsThat(next, due) > 0 {
		t.Errorf("%d set out that have no quorum, %d wait", setsThat(next, joins), setsThat(next, due))
	}
	top = sealed(t)(top.StartNewIncarnation(3))
	for b := range top.ReplicaSets {
		if s := &top.ReplicaSets[b]; due(s) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
}

// What would not arrive, because too many are away or the one to which it goes, does not
// set out: it can be written where it is. What is on its way already and does not arrive
// takes nobody's room.
func TestNobodySetsOutInVain(t *testing.T) {
	top := three(t)
	for id := unkai.NodeID(4); id <= 5; id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = sealed(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{4, 5}}, nil, 1))
	moving := setsThat(top, due)
	gone := []unkai.NodeID{1, 4}
	doomed := func(s *ReplicaSet, to []unkai.Seat) bool { // without the seats 1 and 4
		left := func(set []unkai.Seat) int { return len(without(set, []unkai.Seat{1, 4})) }
		return left(s.Replicas) < 2 || left(to) < 2 || slices.Contains(to, 4)
	}
	vain := setsThat(top, func(s *ReplicaSet) bool { return due(s) && doomed(s, s.Queued) })
	if vain == 0 || vain == moving {
		t.Fatalf("%d of %d do not arrive", vain, moving)
	}
	next := sealed(t)(top.AdvanceMigrations(nil, nil, top.Buckets, nil, gone...), nil)
	if n := setsThat(next, due); n != vain || setsThat(next, func(s *ReplicaSet) bool { return joins(s) && doomed(s, s.Joining) }) > 0 {
		t.Errorf("%d wait, and %d do not arrive", n, vain)
	}
	if out := top.StartableBuckets(top.Buckets, 1, 2); len(out) > 0 {
		t.Errorf("%d set out of which one replica is left", len(out))
	}
	if next = sealed(t)(next.AdvanceMigrations(nil, nil, top.Buckets, nil), nil); setsThat(next, due) > 0 {
		t.Error("they wait though all are back")
	}
	// They have set out before somebody went away.
	stuck := top
	stuck.ReplicaSets = slices.Clone(top.ReplicaSets)
	for b := range stuck.ReplicaSets {
		if s := &stuck.ReplicaSets[b]; due(s) && doomed(s, s.Queued) {
			s.Joining, s.Queued, s.Epoch = s.Queued, nil, stuck.Epoch
		}
	}
	if n := len(stuck.StartableBuckets(2, gone...)); n != 2 {
		t.Errorf("%d set out while %d others are stuck", n, vain)
	}
	if n := len(stuck.StartableBuckets(vain)); n != 0 {
		t.Errorf("%d set out though there is no room", n)
	}
}

// What is given up changes a set before its turn has come: that has a new epoch, or who
// was given up would still be asked.
func TestWhatIsGivenUpHasANewEpoch(t *testing.T) {
	top := three(t)
	for id := unkai.NodeID(4); id <= 5; id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = run(t, sealed(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{4, 5}}, nil, 1)))
	before, cut := top, 0
	top = sealed(t)(top.StartJob(Change{Kind: KindDetach, Nodes: []unkai.NodeID{1, 2}, GiveUpLost: true}, nil, 1, 1, 2))
	for b := range top.ReplicaSets {
		was, is := &before.ReplicaSets[b], &top.ReplicaSets[b]
		changed := !sameMembers(was.Replicas, is.Replicas)
		if changed != (is.Epoch == top.Epoch) || !changed && is.Epoch != was.Epoch {
			t.Errorf("bucket %d: %+v, and then %+v", b, was, is)
		}
		if changed && due(is) {
			cut++
		}
	}
	if cut == 0 {
		t.Error("no set was cut that waits for its turn")
	}
}

func TestOnlyABucketAtRestWaits(t *testing.T) {
	top, _ := attaching(t)
	b := slices.IndexFunc(top.ReplicaSets, func(s ReplicaSet) bool { return due(&s) })
	top.ReplicaSets = slices.Clone(top.ReplicaSets)
	top.ReplicaSets[b].Joining = top.ReplicaSets[b].Queued
	if err := top.Seal(); err == nil {
		t.Error("a bucket is on its way and waits for its turn")
	}
}

// A quorum of the joining set is not enough without the one that is new in it: it would
// count as a replica, and one that holds everything would forget it.
func TestABucketWaitsForWhoIsNewToIt(t *testing.T) {
	top, _ := attaching(t)
	top = sealed(t)(top.AdvanceMigrations(nil, nil, top.Buckets, nil), nil)
	all, olds := []unkai.Seat{1, 2, 3, 4}, []unkai.Seat{1, 2, 3}
	joining := 0
	for b := range top.ReplicaSets {
		s, bucket := &top.ReplicaSets[b], unkai.Bucket(b)
		if !joins(s) {
			continue
		}
		joining++
		if !slices.Contains(s.Joining, 4) || !top.IsCopied(bucket, olds) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
		if top.CanJoiningSetServe(bucket, olds) || !top.CanJoiningSetServe(bucket, all) {
			t.Errorf("bucket %d is switched without node 4: %v, with it: %v", b, top.CanJoiningSetServe(bucket, olds), top.CanJoiningSetServe(bucket, all))
		}
		if !top.CanJoiningSetServe(bucket, slices.DeleteFunc(slices.Clone(all), func(x unkai.Seat) bool { return x == s.Joining[0] && x != 4 })) {
			t.Errorf("bucket %d waits for one that has it already", b)
		}
	}
	if joining == 0 {
		t.Error("none is on its way")
	}
}

// Those that set out together have different senders, each its part of them: one alone would need
// several times as long.
func TestSendersShareEachTurn(t *testing.T) {
	one := New(1, 1024, 3, 2, 2, Node{ID: 1, Weight: 1})
	top := sealed(t)(one.Bootstrap(Node{ID: 2, Weight: 1}, Node{ID: 3, Weight: 1}))
	top = sealed(t)(top.Join(Node{ID: 4, Weight: 1}))
	top = sealed(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{4}}, nil, 1))
	senders := func(list []unkai.Bucket) (out [4]float64) {
		for _, b := range list {
			out[top.ReplicaSets[b].Replicas[0]] += 1 / float64(len(list))
		}
		return out
	}
	whole, turn := senders(top.StartableBuckets(top.Buckets)), senders(top.StartableBuckets(top.Buckets/16))
	for seat := 1; seat <= 3; seat++ {
		if turn[seat] < whole[seat]/2 {
			t.Errorf("seat %d sends %.2f of all, and %.2f of the first", seat, whole[seat], turn[seat])
		}
	}
}
