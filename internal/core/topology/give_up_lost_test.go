package topology

import (
	"errors"
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// Two of three nodes are permanently dead. After GiveUpLost, the survivor serves alone and then
// copies its data to new nodes.
func TestGiveUpLostRestoresAvailability(t *testing.T) {
	top := newThreeNodeCluster(t)
	for id := kv.NodeID(4); id <= 5; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top.Managers = []kv.NodeID{3}
	c := Change{Kind: KindDetach, Nodes: []kv.NodeID{1, 2}}
	loads := []NodeLoad{{Node: 1}, {Node: 2}, {Node: 3, Alive: true}, {Node: 4, Alive: true}, {Node: 5, Alive: true}}
	p, err := top.Plan(c, loads)
	if err != nil || p.Tolerance.During >= 0 || p.GivenUpBuckets != 0 {
		t.Errorf("without giving up: %d may fail while it runs, %d given up (%v)", p.Tolerance.During,
			p.GivenUpBuckets, err)
	}
	c.GiveUpLost = true
	if p, err = top.Plan(c, loads); err != nil || p.GivenUpBuckets != 16 || p.Tolerance.During != 0 {
		t.Errorf("%d may fail while it runs, %d given up (%v)", p.Tolerance.During, p.GivenUpBuckets, err)
	}
	next := mustSeal(t)(top.StartJob(c, nil, 1, UnreachableNodes(loads)...))
	if next.Epoch != top.Epoch+1 {
		t.Errorf("from epoch %d to %d", top.Epoch, next.Epoch)
	}
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; !slices.Equal(s.Replicas, []kv.Seat{3}) || s.Epoch != next.Epoch {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
	next = runJob(t, next)
	next = runJob(t, mustSeal(t)(next.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{4, 5}}, nil, 1)))
	requireFullyReplicated(t, next)
	if len(next.Nodes) != 3 {
		t.Errorf("%+v", next.Nodes)
	}
}

// Only dead nodes can be given up, and only in buckets that have lost their quorum.
func TestGiveUpLostOnlyWhereNecessary(t *testing.T) {
	top := newThreeNodeCluster(t)
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1}))
	one := Change{Kind: KindDetach, Nodes: []kv.NodeID{1}, GiveUpLost: true}
	if _, err := top.StartJob(one, nil, 1); err == nil {
		t.Error("gave up a live node's data")
	}
	if _, err := top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{4}, GiveUpLost: true}, nil, 1); err == nil {
		t.Error("attach accepted GiveUpLost")
	}
	next := mustSeal(t)(top.StartJob(one, nil, 1, 1))
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; len(s.Replicas) != 3 || !slices.Contains(s.Replicas, 1) {
			t.Fatalf("bucket %d lost a replica although it has a quorum: %+v", b, s)
		}
	}
	if _, err := next.StartJob(Change{Kind: KindRebalance, GiveUpLost: true}, nil, 1); !errors.Is(err, ErrJobRunning) {
		t.Error(err)
	}
}

// Retired seats need not be listed. Buckets that lost their quorum through them do not start
// migrating, so they block no job.
func TestGiveUpRetiredSeats(t *testing.T) {
	top := newThreeNodeCluster(t)
	top = mustSeal(t)(top.StartNewIncarnation(1))
	top = mustSeal(t)(top.StartNewIncarnation(2))
	top = mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{1, 2}}, nil, 1))
	if top.CountMigrating() != 0 || top.CountLost() != 16 {
		t.Fatalf("got %d migrating and %d lost buckets, want 0 and 16", top.CountMigrating(), top.CountLost())
	}
	top = runJob(t, top)
	if top.Job != nil {
		t.Fatalf("%+v", top.Job)
	}
	top = mustSeal(t)(top.StartJob(Change{Kind: KindRebalance, GiveUpLost: true}, nil, 1))
	requireFullyReplicated(t, runJob(t, top))
}

// After a cancellation, switched buckets cannot release their old set because it is dead. They stay
// on the new set.
func TestGiveUpLeavingSet(t *testing.T) {
	top := newThreeNodeCluster(t)
	for id := kv.NodeID(4); id <= 6; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = mustSeal(t)(top.Attach(4, 5, 6))
	for b := range top.ReplicaSets {
		top.ReplicaSets[b] = ReplicaSet{Epoch: top.Epoch, Replicas: []kv.Seat{4, 5, 6}, Leaving: []kv.Seat{1, 2, 3}}
	}
	top.Job, top.LastJobID = &Job{ID: 1, Kind: KindRebalance, Outcome: JobCancelled}, 1
	c := Change{Kind: KindDetach, Nodes: []kv.NodeID{1, 2}, GiveUpLost: true}
	p, err := top.Plan(c, []NodeLoad{{Node: 1}, {Node: 2}})
	if err != nil || p.GivenUpBuckets != 0 {
		t.Errorf("%d buckets may have lost something (%v)", p.GivenUpBuckets, err)
	}
	next := mustSeal(t)(top.StartJob(c, nil, 7, 1, 2))
	if next.Job.ID != 2 || len(next.JobHistory) != 1 || next.JobHistory[0].Outcome != JobCancelled || next.JobHistory[0].EndedAt != 7 {
		t.Errorf("%+v, %+v", next.Job, next.JobHistory)
	}
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; len(s.Leaving) > 0 || !hasSameMembers(s.Replicas, []kv.Seat{4, 5, 6}) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
	requireFullyReplicated(t, runJob(t, next))
}

// A bucket without any surviving replica starts empty on other nodes.
func TestGiveUpAllReplicas(t *testing.T) {
	top := newThreeNodeCluster(t)
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1}))
	top = mustSeal(t)(top.Attach(4))
	for b := range top.ReplicaSets {
		top.ReplicaSets[b] = ReplicaSet{Epoch: top.Epoch, Replicas: []kv.Seat{1, 2, 3}}
	}
	top.Managers = []kv.NodeID{4}
	next := mustSeal(t)(top.StartJob(Change{Kind: KindDetach, Nodes: []kv.NodeID{1, 2, 3}, GiveUpLost: true}, nil, 1, 1, 2, 3))
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; !slices.Equal(s.Replicas, []kv.Seat{4}) || next.CountMigrating() > 0 {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
}
