package topology_test

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// finishChange completes all migrations and removes the leaving nodes.
func finishChange(t interface{ Fatal(...any) }, top topology.Topology) topology.Topology {
	for range 100 {
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		if top.CountMigrating() > 0 {
			top = top.AdvanceMigrations(allBuckets(top), nil, 1<<16, nil)
			top = top.AdvanceMigrations(nil, allBuckets(top), 1<<16, nil)
			continue
		}
		top = confirmAllDeletes(top)
		leaving := slices.ContainsFunc(top.Nodes, func(n topology.Node) bool { return n.State == topology.Leaving })
		next, ok := top.RemoveDrained()
		if !ok && leaving { // A pending delete deferred some buckets.
			var err error
			if next, err = top.Apply(topology.Change{Kind: topology.KindRebalance, GiveUpLost: top.CountLost() > 0}); err != nil {
				t.Fatal(err)
			}
		} else if !ok {
			return top
		}
		top = next
	}
	t.Fatal("the change did not finish")
	return top
}

func confirmAllDeletes(top topology.Topology) topology.Topology {
	deleted := map[kv.Seat][]kv.Bucket{}
	for _, n := range top.Nodes {
		deleted[n.Seat] = top.PendingDeletes(n.Seat)
	}
	return top.ConfirmDeletes(deleted)
}

func mustJoin(t interface{ Fatal(...any) }, top topology.Topology, n topology.Node) topology.Topology {
	next, err := top.Join(n)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// countBuckets returns the number of buckets of which seat is a replica.
func countBuckets(top topology.Topology, seat kv.Seat) (n int) {
	for _, s := range top.ReplicaSets {
		if slices.Contains(s.Replicas, seat) {
			n++
		}
	}
	return n
}

func TestDetach(t *testing.T) {
	top := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12, 13)
	seats := top.MaxSeat
	detached, _ := top.Node(11)
	next, err := top.Detach(11)
	if err != nil {
		t.Fatal(err)
	}
	if n, _ := next.Node(11); n.State != topology.Leaving || next.CountMigrating() == 0 || slices.Contains(next.Managers, 11) || len(next.Managers) != 3 {
		t.Fatalf("%+v, managers %v", n, next.Managers)
	}
	if _, ok := next.RemoveDrained(); ok {
		t.Error("a node was removed before it was drained")
	}
	if _, err := next.Attach(11); !errors.Is(err, topology.ErrMigrating) {
		t.Error(err)
	}
	next = finishChange(t, next)
	if _, ok := next.Node(11); ok || len(next.Nodes) != 3 || countBuckets(next, detached.Seat) != 0 || next.CountMigrating() != 0 {
		t.Fatalf("after it: %+v", next.Nodes)
	}
	for id, f := range map[kv.NodeID]func() error{
		11: func() error { _, err := next.Join(topology.Node{ID: 11, Weight: 1}); return err },
		1:  func() error { _, err := next.StartNewIncarnation(11); return err },
		2:  func() error { _, err := next.Attach(11); return err },
	} {
		if err := f(); !errors.Is(err, topology.ErrRemoved) {
			t.Errorf("%d: a removed node may come back: %v", id, err)
		}
	}
	next = mustJoin(t, next, topology.Node{ID: 14, Weight: 1})
	if n, _ := next.Node(14); n.Seat != seats+1 {
		t.Errorf("a seat was reused: %+v", n)
	}
	if _, err := next.Detach(10, 12, 13); err == nil {
		t.Error("detached all attached nodes")
	}
	if _, err := next.Detach(99); err == nil {
		t.Error("detached an unknown node")
	}
}

// An empty node leaves immediately. A wiped node leaves once the buckets of its old incarnation
// have been re-replicated.
func TestDetachEmptyNode(t *testing.T) {
	top := mustJoin(t, growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12), topology.Node{ID: 13, Weight: 1, ManualAttach: true})
	next, err := top.Detach(13)
	if err != nil || next.CountMigrating() != 0 {
		t.Fatal(next.CountMigrating(), err)
	}
	if next = finishChange(t, next); len(next.Nodes) != 3 {
		t.Errorf("%+v", next.Nodes)
	}
	if next, err = next.StartNewIncarnation(12); err != nil {
		t.Fatal(err)
	}
	if next, err = next.Detach(12); err != nil || next.CountMigrating() == 0 {
		t.Fatal(next.CountMigrating(), err)
	}
	again, err := next.StartNewIncarnation(12)
	if n, _ := again.Node(12); err != nil || n.State != topology.Leaving {
		t.Errorf("a node that is leaving came back as %v: %v", n.State, err)
	}
	if next = finishChange(t, next); len(next.Nodes) != 2 || len(next.ReplicaSets[0].Replicas) != 2 {
		t.Errorf("%+v", next.Nodes)
	}
}

func TestReplaceMovesNothingElse(t *testing.T) {
	top := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12, 13)
	top = mustJoin(t, top, topology.Node{ID: 14, Weight: 7, ManualAttach: true})
	old, _ := top.Node(12)
	replacement, _ := top.Node(14)
	next, err := top.Replace(12, 14)
	if err != nil {
		t.Fatal(err)
	}
	if next.CountMigrating() != countBuckets(top, old.Seat) || slices.Contains(next.Managers, 12) {
		t.Errorf("%d buckets move, the old node holds %d", next.CountMigrating(), countBuckets(top, old.Seat))
	}
	next = finishChange(t, next)
	if n, _ := next.Node(14); n.State != topology.Attached || n.Weight != old.Weight || n.ManualAttach {
		t.Errorf("%+v", n)
	}
	for b := range top.ReplicaSets {
		want := slices.Clone(top.ReplicaSets[b].Replicas)
		if i := slices.Index(want, old.Seat); i >= 0 {
			want[i] = replacement.Seat
		}
		if !slices.Equal(next.ReplicaSets[b].Replicas, want) {
			t.Fatalf("bucket %d is at %v, want %v", b, next.ReplicaSets[b].Replicas, want)
		}
	}
	if _, ok := next.Node(12); ok {
		t.Error("the old node is still a member")
	}
	for _, pair := range [][2]kv.NodeID{{10, 11}, {12, 10}, {10, 99}, {99, 10}} {
		if _, err := next.Replace(pair[0], pair[1]); err == nil {
			t.Errorf("%v", pair)
		}
	}
}

func TestSeatWithPendingDeleteDoesNotJoin(t *testing.T) {
	top := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)
	top = mustJoin(t, top, topology.Node{ID: 13, Weight: 1})
	top, err := top.Attach(13)
	if err != nil {
		t.Fatal(err)
	}
	top = top.AdvanceMigrations(allBuckets(top), nil, 1<<16, nil)
	top = top.AdvanceMigrations(nil, allBuckets(top), 1<<16, nil)
	var pending []kv.Bucket
	n11, _ := top.Node(11)
	if pending = top.PendingDeletes(n11.Seat); len(pending) == 0 {
		t.Fatal("node 11 has no pending deletes")
	}
	next, err := top.Detach(13)
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range pending {
		if s := next.ReplicaSets[b]; slices.Contains(s.Joining, n11.Seat) {
			t.Fatalf("bucket %d: %+v", b, s)
		}
	}
	next = next.AdvanceMigrations(allBuckets(next), nil, 1<<16, nil)
	next = next.AdvanceMigrations(nil, allBuckets(next), 1<<16, nil)
	if _, ok := next.RemoveDrained(); ok {
		t.Error("a node was removed while it still holds deferred buckets")
	}
	next = confirmAllDeletes(next)
	next, err = next.Rebalance()
	if err != nil {
		t.Fatal(err)
	}
	if next = finishChange(t, next); len(next.Nodes) != 3 || countBuckets(next, n11.Seat) != next.Buckets {
		t.Errorf("%+v", next.Nodes)
	}
}

// In any sequence of changes, every bucket keeps a replica, every change finishes and the shares
// follow the weights.
func TestChangesOfAllKinds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 3).Draw(t, "n")
		top := topology.New(1, 64, n, n/2+1, n/2+1, topology.Node{ID: 1, Weight: 1})
		last := kv.NodeID(1)
		for range rapid.IntRange(1, 12).Draw(t, "changes") {
			pick := func(label string) kv.NodeID {
				return top.Nodes[rapid.IntRange(0, len(top.Nodes)-1).Draw(t, label)].ID
			}
			before := top.MaxSeat
			var next topology.Topology
			var err error
			switch rapid.IntRange(0, 5).Draw(t, "what") {
			case 0, 1:
				last++
				next = mustJoin(t, top, topology.Node{ID: last, Weight: 1})
				next, err = next.Attach(last)
			case 2:
				next, err = top.Detach(pick("gone"))
			case 3:
				last++
				next = mustJoin(t, top, topology.Node{ID: last, Weight: 1})
				next, err = next.Replace(pick("old"), last)
			case 4:
				next, err = top.SetWeightAndZone(topology.Change{Nodes: []kv.NodeID{pick("heavier")}, Weight: rapid.IntRange(1, 3).Draw(t, "weight")})
			case 5:
				if next, err = top.StartNewIncarnation(pick("wiped")); err == nil {
					next, err = next.Attach(next.Nodes[len(next.Nodes)-1].ID)
				}
			}
			if err != nil {
				continue
			}
			if top = finishChange(t, next); top.MaxSeat < before {
				t.Fatal("MaxSeat decreased")
			}
			for _, m := range top.Managers {
				if n, ok := top.Node(m); !ok || n.State == topology.Leaving {
					t.Fatalf("manager %v: %+v", m, n)
				}
			}
		}
		if top, err := top.Rebalance(); err != nil || top.CountMigrating() > 0 && len(top.AttachedNodes()) == len(top.Nodes) {
			t.Fatalf("%d buckets are not where they belong: %v", top.CountMigrating(), err)
		}
	})
}

// The leader is the first serving manager. A merely reachable one leads only if none is serving.
func TestLeader(t *testing.T) {
	top := topology.Placement{Managers: []kv.NodeID{2, 3, 5}}
	oneOf := func(ids ...kv.NodeID) func(kv.NodeID) bool {
		return func(id kv.NodeID) bool { return slices.Contains(ids, id) }
	}
	for _, test := range []struct {
		serving, reachable []kv.NodeID
		want               kv.NodeID
	}{
		{[]kv.NodeID{1, 2, 3, 5}, []kv.NodeID{1, 2, 3, 5}, 2},
		{[]kv.NodeID{3, 5}, []kv.NodeID{1, 2, 3, 5}, 3},
		{[]kv.NodeID{1}, []kv.NodeID{1, 3, 5}, 3},
		{nil, []kv.NodeID{1}, 0},
	} {
		if got := top.Leader(oneOf(test.serving...), oneOf(test.reachable...)); got != test.want {
			t.Errorf("reachable %v, serving %v: got leader %v, want %v", test.reachable, test.serving, got, test.want)
		}
	}
}
