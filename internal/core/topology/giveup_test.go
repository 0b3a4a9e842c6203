package topology

import (
	"errors"
	"slices"
	"testing"

	"unkai"
)

// Two of three nodes are dead for good. To give up what they held, in so many words,
// is the way out; the one that is left serves, and brings all to new ones.
func TestGiveUpWhatIsLost(t *testing.T) {
	top := three(t)
	for id := unkai.NodeID(4); id <= 5; id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top.Managers = []unkai.NodeID{3}
	c := Change{Kind: KindDetach, Nodes: []unkai.NodeID{1, 2}}
	loads := []NodeLoad{{Node: 1}, {Node: 2}, {Node: 3, Alive: true}, {Node: 4, Alive: true}, {Node: 5, Alive: true}}
	p, err := top.Plan(c, loads)
	if err != nil || p.ToleranceDuring >= 0 || p.GivenUpBuckets != 0 {
		t.Errorf("without giving up: %d may fail while it runs, %d given up (%v)", p.ToleranceDuring, p.GivenUpBuckets, err)
	}
	c.GiveUpLost = true
	if p, err = top.Plan(c, loads); err != nil || p.GivenUpBuckets != 16 || p.ToleranceDuring != 0 {
		t.Errorf("%d may fail while it runs, %d given up (%v)", p.ToleranceDuring, p.GivenUpBuckets, err)
	}
	next := sealed(t)(top.StartJob(c, nil, 1, UnreachableNodes(loads)...))
	if next.Epoch != top.Epoch+1 {
		t.Errorf("from epoch %d to %d", top.Epoch, next.Epoch)
	}
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; !slices.Equal(s.Replicas, []unkai.Seat{3}) || s.Epoch != next.Epoch {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
	next = run(t, next)
	next = run(t, sealed(t)(next.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{4, 5}}, nil, 1)))
	whole(t, next)
	if len(next.Nodes) != 3 {
		t.Errorf("%+v", next.Nodes)
	}
}

// Only dead nodes are given up, and only where nothing else helps.
func TestGiveUpNoMoreThanThat(t *testing.T) {
	top := three(t)
	top = sealed(t)(top.Join(Node{ID: 4, Weight: 1}))
	one := Change{Kind: KindDetach, Nodes: []unkai.NodeID{1}, GiveUpLost: true}
	if _, err := top.StartJob(one, nil, 1); err == nil {
		t.Error("what a node holds that is alive was given up")
	}
	if _, err := top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{4}, GiveUpLost: true}, nil, 1); err == nil {
		t.Error("to attach gives something up")
	}
	next := sealed(t)(top.StartJob(one, nil, 1, 1))
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; len(s.Replicas) != 3 || !slices.Contains(s.Replicas, 1) {
			t.Fatalf("bucket %d has its quorum and was cut: %+v", b, s)
		}
	}
	if _, err := next.StartJob(Change{Kind: KindRebalance, GiveUpLost: true}, nil, 1); !errors.Is(err, ErrJobRunning) {
		t.Error(err)
	}
}

// Incarnations that have passed need not be named; buckets that lost them do not set
// out, and nobody has to wait for them.
func TestGiveUpIncarnationsThatHavePassed(t *testing.T) {
	top := three(t)
	top = sealed(t)(top.StartNewIncarnation(1))
	top = sealed(t)(top.StartNewIncarnation(2))
	top = sealed(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{1, 2}}, nil, 1))
	if top.CountMigrating() != 0 || top.CountLost() != 16 {
		t.Fatalf("%d buckets are on a way without an end, %d lost", top.CountMigrating(), top.CountLost())
	}
	top = run(t, top)
	if top.Job != nil {
		t.Fatalf("%+v", top.Job)
	}
	top = sealed(t)(top.StartJob(Change{Kind: KindRebalance, GiveUpLost: true}, nil, 1))
	whole(t, run(t, top))
}

// A job was cancelled, and buckets that were switched cannot leave their old set,
// which is dead. They end where they went.
func TestGiveUpALeavingSet(t *testing.T) {
	top := three(t)
	for id := unkai.NodeID(4); id <= 6; id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = sealed(t)(top.Attach(4, 5, 6))
	for b := range top.ReplicaSets {
		top.ReplicaSets[b] = ReplicaSet{Epoch: top.Epoch, Replicas: []unkai.Seat{4, 5, 6}, Leaving: []unkai.Seat{1, 2, 3}}
	}
	top.Job, top.LastJobID = &Job{ID: 1, Change: Change{Kind: KindRebalance}, Outcome: JobCancelled}, 1
	c := Change{Kind: KindDetach, Nodes: []unkai.NodeID{1, 2}, GiveUpLost: true}
	p, err := top.Plan(c, []NodeLoad{{Node: 1}, {Node: 2}})
	if err != nil || p.GivenUpBuckets != 0 {
		t.Errorf("%d buckets may have lost something (%v)", p.GivenUpBuckets, err)
	}
	next := sealed(t)(top.StartJob(c, nil, 7, 1, 2))
	if next.Job.ID != 2 || len(next.JobHistory) != 1 || next.JobHistory[0].Outcome != JobCancelled || next.JobHistory[0].EndedAt != 7 {
		t.Errorf("%+v, %+v", next.Job, next.JobHistory)
	}
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; len(s.Leaving) > 0 || !sameMembers(s.Replicas, []unkai.Seat{4, 5, 6}) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
	whole(t, run(t, next))
}

// Of some buckets nothing is left: others hold them, empty.
func TestGiveUpEverything(t *testing.T) {
	top := three(t)
	top = sealed(t)(top.Join(Node{ID: 4, Weight: 1}))
	top = sealed(t)(top.Attach(4))
	for b := range top.ReplicaSets {
		top.ReplicaSets[b] = ReplicaSet{Epoch: top.Epoch, Replicas: []unkai.Seat{1, 2, 3}}
	}
	top.Managers = []unkai.NodeID{4}
	next := sealed(t)(top.StartJob(Change{Kind: KindDetach, Nodes: []unkai.NodeID{1, 2, 3}, GiveUpLost: true}, nil, 1, 1, 2, 3))
	for b := range next.ReplicaSets {
		if s := next.ReplicaSets[b]; !slices.Equal(s.Replicas, []unkai.Seat{4}) || next.CountMigrating() > 0 {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
}
