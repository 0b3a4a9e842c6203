package topology

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

// Node 1 is a dead manager. No change may leave it as the only one.
func TestDeadNodeDoesNotBecomeSoleManager(t *testing.T) {
	top := newThreeNodeCluster(t)
	for _, leaves := range []kv.NodeID{1, 2, 3} {
		next, err := top.StartJob(Change{Kind: KindDetach, Nodes: []kv.NodeID{leaves}}, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(next.Managers, 1) {
			t.Errorf("detach %d: managers %v", leaves, next.Managers)
		}
		if next = mustSeal(t)(next.CancelJob(1)); len(next.Managers) != 3 {
			t.Errorf("cancelled: managers %v", next.Managers)
		}
	}
}

// A change or a cancellation is rejected if it leaves too few live managers.
func TestTooFewManagersAlive(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1, ManualAttach: true}))
	replace := Change{Kind: KindReplace, Nodes: []kv.NodeID{1, 2}}
	if _, err := top.StartJob(replace, nil, 1, 2); !errors.Is(err, ErrTooFewManagers) {
		t.Errorf("dead sole manager: got %v, want ErrTooFewManagers", err)
	}
	if _, err := top.Plan(replace, []NodeLoad{{Node: 1, Alive: true}, {Node: 2}}); !errors.Is(err, ErrTooFewManagers) {
		t.Errorf("Plan: got %v, want ErrTooFewManagers", err)
	}
	cluster := newThreeNodeCluster(t)
	weigh := mustSeal(t)(cluster.StartJob(Change{Kind: KindWeigh, Nodes: []kv.NodeID{3}, Weight: 2}, nil, 1))
	if _, err := weigh.CancelJob(1, 3); !errors.Is(err, ErrTooFewManagers) {
		t.Errorf("one of three managers would be alive: %v", err)
	}
}

// Manager 1 and the replacement node 4 restart without data during a job. An election among the
// attached nodes would choose 2 and 3, of which 2 is dead.
func TestRetriedJobKeepsMajorityOfManagersAlive(t *testing.T) {
	top := newThreeNodeCluster(t)
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1, ManualAttach: true}))
	top = mustSeal(t)(top.Join(Node{ID: 5, Weight: 1}))
	old, _ := top.mutableNode(5)
	old.State = Attached
	for b := range top.ReplicaSets {
		top.ReplicaSets[b].Replicas = []kv.Seat{2, 3, old.Seat}
	}
	top = mustSeal(t)(top.StartJob(Change{Kind: KindReplace, Nodes: []kv.NodeID{5, 4}}, nil, 1))
	top = mustSeal(t)(top.StartNewIncarnation(4))
	top = mustSeal(t)(top.StartNewIncarnation(1))
	if elected, _ := top.AdvanceJob(nil, 2); slices.Contains(elected.Managers, 1) {
		t.Errorf("all nodes are alive, but the detached node 1 remains one of the managers %v", elected.Managers)
	}
	next, ok := top.AdvanceJob(nil, 2, 2, 4)
	if n, _ := next.Node(4); !ok || n.State != Attached {
		t.Fatalf("the job did not reattach node 4: %+v", next.Nodes)
	}
	if want := []kv.NodeID{1, 2, 3}; !slices.Equal(mustSeal(t)(next, nil).Managers, want) {
		t.Errorf("got managers %v, want %v", next.Managers, want)
	}
}

// For every assignment of zones and every dead node, a first election spreads the managers over the zones, and
// prefers low IDs.
func TestElectionPrefersEmptyZonesAndLowIDs(t *testing.T) {
	const size = 4
	for zones := range 1 << size {
		for dead := range kv.NodeID(size + 1) {
			var p Placement
			for i := range size {
				p.Nodes = append(p.Nodes, Node{ID: kv.NodeID(i + 1), State: Attached, Zone: "ab"[zones>>i&1:][:1]})
			}
			candidates := slices.DeleteFunc(slices.Clone(p.Nodes), func(n Node) bool { return n.ID == dead })
			var want []kv.NodeID
			chosen := map[string]int{}
			for range managerCount(size) {
				best := slices.MinFunc(candidates, func(a, b Node) int { return chosen[a.Zone] - chosen[b.Zone] })
				candidates = slices.DeleteFunc(candidates, func(n Node) bool { return n.ID == best.ID })
				want = append(want, best.ID)
				chosen[best.Zone]++
			}
			slices.Sort(want)
			if p.chooseManagers([]kv.NodeID{dead}); !slices.Equal(p.Managers, want) {
				t.Errorf("zones %04b, node %d is dead: got the managers %v, want %v", zones, dead, p.Managers, want)
			}
		}
	}
}

func TestPlanReportsBlockedBuckets(t *testing.T) {
	top := newThreeNodeCluster(t)
	loads := []NodeLoad{{Node: 1}, {Node: 2, Alive: true}, {Node: 3, Alive: true}}
	for leaves, want := range map[kv.NodeID]int{1: 0, 3: 16} {
		p, err := top.Plan(Change{Kind: KindDetach, Nodes: []kv.NodeID{leaves}}, loads)
		if err != nil || p.BlockedBuckets != want {
			t.Errorf("detach %d: got %d blocked buckets, want %d (%v)", leaves, p.BlockedBuckets, want, err)
		}
	}
}

// If all nodes have lost their data, cancelling would leave no manager. The error advises letting
// the job finish, and the job does finish.
func TestCancelRejectedIfNoNodeStaysAttached(t *testing.T) {
	top := New(1, 16, 1, 1, 1, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1}))
	top = mustSeal(t)(top.StartJob(Change{Kind: KindReplace, Nodes: []kv.NodeID{1, 2}}, nil, 1))
	top = mustSeal(t)(top.StartNewIncarnation(2))
	top = mustSeal(t)(top.StartNewIncarnation(1))
	_, err := top.CancelJob()
	if !errors.Is(err, ErrTooFewManagers) || !strings.Contains(err.Error(), "let the job finish") {
		t.Errorf("%v of %+v", err, top.Nodes)
	}
	for i := 0; top.Job != nil && i < 10; i++ {
		var all []kv.Bucket
		for b := range kv.Bucket(top.Buckets) {
			all = append(all, b)
		}
		next, ok := top.AdvanceJob(nil, 2)
		if !ok {
			next = top.AdvanceMigrations(all, all, 16, nil)
		}
		top = mustSeal(t)(next, nil)
	}
	if top.Job != nil || len(top.AttachedNodes()) != 1 {
		t.Errorf("%+v, %+v", top.Job, top.Nodes)
	}
}

func TestHasTooFewManagers(t *testing.T) {
	for nodes, needed := range map[int]int{2: 1, 3: 3, 4: 3, 5: 5, 6: 5} {
		top := clusterOf(nodes, "1")
		for managers := 1; managers <= nodes; managers++ {
			if top.Managers = top.NodeIDs()[:managers]; top.HasTooFewManagers() != (managers < needed) {
				t.Errorf("%d nodes, %d managers: got %t", nodes, managers, top.HasTooFewManagers())
			}
		}
	}
}

// A removed node among those that join together does not keep the others out.
func TestJoinOfSeveralNodes(t *testing.T) {
	top := clusterOf(1, "1")
	top.Removed = nodeList{3}
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1}, Node{ID: 3, Weight: 1}, Node{ID: 2, Weight: 1}))
	if got := top.NodeIDs(); !slices.Equal(got, nodeList{1, 2, 4}) {
		t.Errorf("got the members %v", got)
	}
}
