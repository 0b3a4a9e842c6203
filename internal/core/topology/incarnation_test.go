package topology

import (
	"testing"

	"unkai/internal/core/kv"
)

// newThreeNodeCluster returns a cluster in which seats 1, 2 and 3 hold all buckets.
func newThreeNodeCluster(t *testing.T) Topology {
	t.Helper()
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	for id := kv.NodeID(2); id <= 3; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = mustSeal(t)(top.Attach(2, 3))
	for b := range top.ReplicaSets {
		top.ReplicaSets[b] = ReplicaSet{Epoch: top.Epoch, Replicas: []kv.Seat{1, 2, 3}}
	}
	return mustSeal(t)(top, nil)
}

func mustSeal(t *testing.T) func(Topology, error) Topology {
	return func(top Topology, err error) Topology {
		t.Helper()
		if err == nil {
			err = top.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		return top
	}
}

// A coordinator with the previous topology would take the node's hint store for a replica.
func TestNewIncarnationFencesPreviousTopology(t *testing.T) {
	before := newThreeNodeCluster(t)
	after := mustSeal(t)(before.StartNewIncarnation(3))
	was, is := before.Route(0), after.Route(0)
	if is.Epoch <= was.Epoch || is.ChangedEpoch != was.ChangedEpoch {
		t.Errorf("the route changed from %+v to %+v", was, is)
	}
}

// All nodes lose their data in turn, and some are reattached before the last one does. No bucket
// may wait for a retired seat.
func TestAllNodesLoseDataInTurn(t *testing.T) {
	top := newThreeNodeCluster(t)
	top = mustSeal(t)(top.StartNewIncarnation(1))
	top = mustSeal(t)(top.StartNewIncarnation(2))
	top = mustSeal(t)(top.Attach(1, 2))
	top = mustSeal(t)(top.StartNewIncarnation(3))
	if top.CountMigrating() != 0 {
		t.Fatalf("%d buckets are migrating: %+v", top.CountMigrating(), top.ReplicaSets[0])
	}
	all := make([]kv.Bucket, top.Buckets)
	for b := range all {
		all[b] = kv.Bucket(b)
	}
	top = mustSeal(t)(top.ConfirmDeletes(map[kv.Seat][]kv.Bucket{4: all, 5: all}), nil)
	top = mustSeal(t)(top.Attach(1, 2, 3))
	for b := range top.ReplicaSets {
		if s := top.ReplicaSets[b]; len(s.Joining)+len(s.Leaving) > 0 || !hasSameMembers(s.Replicas, []kv.Seat{4, 5, 6}) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
}

// A migration target that loses its data does not block the bucket.
func TestJoiningNodeLosesData(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1}))
	top = mustSeal(t)(top.Attach(2))
	top = mustSeal(t)(top.StartNewIncarnation(2))
	if r := top.Route(0); r.Migrating || len(r.Members) != 1 || r.Epoch != top.Epoch {
		t.Errorf("%+v", r)
	}
	top = mustSeal(t)(top.Attach(2))
	if s := top.ReplicaSets[0]; !hasSameMembers(s.Joining, []kv.Seat{1, 3}) {
		t.Errorf("%+v", s)
	}
}

// The release does not wait for a leaving set whose only member has lost its data.
func TestLeavingSetLosesData(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1}))
	top = mustSeal(t)(top.Attach(2))
	all := make([]kv.Bucket, top.Buckets)
	for b := range all {
		all[b] = kv.Bucket(b)
	}
	top = mustSeal(t)(top.AdvanceMigrations(all, nil, 1<<16, nil), nil)
	top = mustSeal(t)(top.StartNewIncarnation(1))
	if !top.CanRelease(0, []kv.Seat{2}) {
		t.Errorf("%+v waits for a retired seat", top.ReplicaSets[0])
	}
	top = mustSeal(t)(top.AdvanceMigrations(nil, all, 1<<16, nil), nil)
	if s := top.ReplicaSets[0]; len(s.Leaving) > 0 {
		t.Errorf("%+v", s)
	}
}

func TestRevertToLeavingSetAfterTotalLoss(t *testing.T) {
	top := New(1, 16, 1, 1, 1, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1}))
	top.ReplicaSets[0] = ReplicaSet{Epoch: top.Epoch, Replicas: []kv.Seat{2}, Leaving: []kv.Seat{1}}
	top = mustSeal(t)(top, nil)
	top = mustSeal(t)(top.StartNewIncarnation(2))
	if s := top.ReplicaSets[0]; !hasSameMembers(s.Replicas, []kv.Seat{1}) || len(s.Leaving) > 0 || s.Epoch != top.Epoch {
		t.Errorf("%+v", s)
	}
}

// Two new replicas lose their data before the release. The old set has all accepted writes, and the
// third new replica must delete its copy.
func TestRevertToLeavingSetAfterQuorumLoss(t *testing.T) {
	top := newThreeNodeCluster(t)
	for id := kv.NodeID(4); id <= 6; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top.ReplicaSets[0] = ReplicaSet{Epoch: top.Epoch, Replicas: []kv.Seat{4, 5, 6}, Leaving: []kv.Seat{1, 2, 3}}
	top = mustSeal(t)(top.StartNewIncarnation(4))
	if s := top.ReplicaSets[0]; !hasSameMembers(s.Replicas, []kv.Seat{4, 5, 6}) {
		t.Fatalf("the set changed although it still has a quorum: %+v", s)
	}
	top = mustSeal(t)(top.StartNewIncarnation(5))
	if s := top.ReplicaSets[0]; !hasSameMembers(s.Replicas, []kv.Seat{1, 2, 3}) || len(s.Leaving) > 0 || !hasSameMembers(s.PendingDelete, []kv.Seat{6}) || s.Epoch != top.Epoch {
		t.Errorf("%+v", s)
	}
}

// If both sets have lost their quorums, the leaving set is kept.
func TestNothingIsReleasedWithoutAQuorum(t *testing.T) {
	top := newThreeNodeCluster(t)
	for id := kv.NodeID(4); id <= 6; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top.ReplicaSets[0] = ReplicaSet{Epoch: top.Epoch, Replicas: []kv.Seat{4, 5, 6}, Leaving: []kv.Seat{1, 2, 3}}
	for _, id := range []kv.NodeID{1, 2, 4, 5} {
		top = mustSeal(t)(top.StartNewIncarnation(id))
	}
	if s := top.ReplicaSets[0]; len(s.Leaving) == 0 || top.CanRelease(0, []kv.Seat{3, 6}) {
		t.Errorf("%+v is released", s)
	}
}

// If every replica had to accept, the survivor has all writes. It continues alone until the other
// node is reattached.
func TestOneOfTwoReplicasLosesData(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1}))
	top = mustSeal(t)(top.Attach(2))
	top = mustSeal(t)(top.afterMigrations(), nil)
	top = mustSeal(t)(top.StartNewIncarnation(1))
	for b := range top.ReplicaSets {
		if s := top.ReplicaSets[b]; !hasSameMembers(s.Replicas, []kv.Seat{2}) || s.Epoch != top.Epoch || top.CountLost() > 0 {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
	top = mustSeal(t)(top.Attach(1))
	if s := top.ReplicaSets[0]; !hasSameMembers(s.Joining, []kv.Seat{2, 3}) {
		t.Errorf("%+v", s)
	}
}

// The survivors have all writes if their own write quorum holds every value that W replicas
// accepted.
func TestHasAllAckedWrites(t *testing.T) {
	for _, test := range []struct {
		n, w, survivors int
		want            bool
	}{{2, 2, 1, true}, {3, 3, 2, true}, {3, 3, 1, true}, {3, 2, 1, false}, {4, 3, 2, false}, {5, 4, 3, true}, {5, 5, 2, true}, {2, 2, 0, false}} {
		var top Placement
		top.setClusterQuorum(test.n, test.n, test.w)
		set := make([]kv.Seat, test.n)
		for i := range set {
			set[i] = kv.Seat(i + 1)
		}
		if got := top.hasAllAckedWrites(set, func(s kv.Seat) bool { return int(s) > test.survivors }); got != test.want {
			t.Errorf("%+v: %v", test, got)
		}
	}
}

// The only attached node loses its data and is down. The job waits, because it has no target.
func TestJobWaitsWithoutAttachedNodes(t *testing.T) {
	top := New(1, 16, 2, 1, 2, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1}))
	top = runJob(t, mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{2}}, nil, 1)))
	top = mustSeal(t)(top.StartJob(Change{Kind: KindDetach, Nodes: []kv.NodeID{1}}, nil, 1))
	top = mustSeal(t)(top.StartNewIncarnation(2))
	top, _ = top.AdvanceJob(nil, 2, 2)
	if top = mustSeal(t)(top, nil); top.CountMigrating() > 0 || top.Job == nil {
		t.Fatalf("%d buckets move, %+v", top.CountMigrating(), top.Job)
	}
	if _, ok := top.AdvanceJob(nil, 2, 2); ok {
		t.Error("the job does not wait")
	}
	finished := runJob(t, top)
	if n, _ := finished.Node(2); finished.Job != nil || len(finished.Nodes) != 1 || n.State != Attached {
		t.Errorf("%+v, %+v", finished.Job, finished.Nodes)
	}
	alone := New(1, 16, 1, 1, 1, Node{ID: 1, Weight: 1})
	alone = mustSeal(t)(alone.StartNewIncarnation(1))
	if alone = mustSeal(t)(alone.StartJob(Change{Kind: KindRebalance}, nil, 1)); alone.CountMigrating() > 0 {
		t.Errorf("%d buckets move", alone.CountMigrating())
	}
}
