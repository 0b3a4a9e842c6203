package topology

import (
	"errors"
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// clusterWithSpare returns four attached nodes, and the recognised node 5 with weight 2.
func clusterWithSpare() Topology {
	top := clusterOf(5, "123", "234", "341", "412")
	top.Nodes[4].State, top.Nodes[4].Weight = Recognised, 2
	return top
}

func changeOf(kind ChangeKind, nodes ...kv.NodeID) Change { return Change{Kind: kind, Nodes: nodes} }

func weightChange(weight int, nodes ...kv.NodeID) Change {
	return Change{Kind: KindWeigh, Nodes: nodes, Weight: weight}
}

func withDiskLost(c Change) Change {
	c.DiskLost = true
	return c
}

// Node 4 is dead. Each error says what is wrong with the change.
func TestApplyChecksTheChange(t *testing.T) {
	top := clusterWithSpare()
	for _, test := range []struct {
		change Change
		want   string
	}{
		{changeOf(KindAttach), "specify the nodes"},
		{changeOf(KindDetach), "specify the nodes"},
		{weightChange(2), "specify the nodes"},
		{weightChange(-1, 1), "the weight must be"},
		{weightChange(0, 1), "the weight must be"},
		{weightChange(MaxWeight, 5), ""},
		{weightChange(MaxWeight+1, 5), "the weight must be"},
		{withDiskLost(changeOf(KindDetach, 4)), ""},
		{withDiskLost(changeOf(KindDetach, 4, 3)), "omit --disk-lost"},
		{withDiskLost(changeOf(KindReplace, 4, 5)), ""},
		{withDiskLost(changeOf(KindReplace, 3, 5)), "omit --disk-lost"},
		{withDiskLost(changeOf(KindReplace)), "specify the node to replace"},
		{withDiskLost(changeOf(KindRebalance)), "does not support --disk-lost"},
		{Change{Kind: KindDetach, Nodes: nodeList{4, 4}, GiveUpLost: true}, "listed twice"},
	} {
		if _, err := top.Apply(test.change, 4); !hasErrorText(err, test.want) {
			t.Errorf("%+v: got %v, want %q", test.change, err, test.want)
		}
	}
}

// A leaving node can be detached again only to declare its disk lost. The job then removes it.
func TestDetachOfLeavingNode(t *testing.T) {
	top := clusterOf(4, "123")
	top.Nodes[3].State = Leaving
	detach := changeOf(KindDetach, 4)
	if _, err := top.Apply(detach, 4); !hasErrorText(err, "already leaving") {
		t.Errorf("with only strong keys: %v", err)
	}
	top.Namespaces = []Namespace{withPrefix("a", eventualNamespace)}
	top = mustSeal(t)(top.StartJob(withDiskLost(detach), nil, 1, 4))
	if next, ok := top.AdvanceJob(nil, 2, 4); !ok || !slices.Equal(next.Removed, nodeList{4}) {
		t.Errorf("the job has removed %v, want node 4", next.Removed)
	}
}

// A cancellation restores the weights. A node keeps the buckets that have switched to it. A new node without buckets
// then waits for the operator, unless the cancellation was automatic.
func TestCancelRestoresTheNodes(t *testing.T) {
	migrate := func(top Topology) Topology {
		for top.CountMigrating() > 0 {
			top = advanceWave(&top)
		}
		return top
	}
	wipeSpare := func(top Topology) Topology { return must(t)(top.StartNewIncarnation(5)) }
	attach, replace := changeOf(KindAttach, 5), changeOf(KindReplace, 4, 5)
	for _, test := range []struct {
		name              string
		change            Change // The result is that of its last node.
		wasManual, isAuto bool
		during            func(Topology) Topology
		state             NodeState
		isManual          bool
	}{
		{name: "attach", change: attach, isManual: true},
		{name: "attach, migrated", change: attach, during: migrate, state: Attached},
		{name: "attach, data lost", change: attach, during: wipeSpare, isManual: true},
		{name: "automatic attach", change: attach, isAuto: true},
		{name: "automatic replace", change: replace, isAuto: true},
		{name: "automatic replace by a manual node", change: replace, wasManual: true, isAuto: true, isManual: true},
		{name: "replace", change: replace, isManual: true},
		{name: "replace, data lost", change: replace, during: wipeSpare, isManual: true},
		{name: "weigh an empty node", change: weightChange(3, 5)},
		{name: "weigh two nodes", change: weightChange(3, 1, 5)},
		{name: "detach an empty node", change: changeOf(KindDetach, 5), isManual: true},
		{name: "detach", change: changeOf(KindDetach, 4), state: Attached},
		{name: "detach, migrated", change: changeOf(KindDetach, 4), during: migrate},
	} {
		before := clusterWithSpare()
		before.Nodes[4].ManualAttach = test.wasManual
		top := must(t)(before.StartJob(test.change, nil, 1))
		if test.during != nil {
			top = test.during(top)
		}
		if top.Job.Auto = test.isAuto; test.isAuto {
			top = mustSeal(t)(top.AbandonJob(nodeList{5}))
		} else {
			top = mustSeal(t)(top.CancelJob())
		}
		id := test.change.Nodes[len(test.change.Nodes)-1]
		old, _ := before.Node(id)
		n, _ := top.Node(id)
		if n.State != test.state || n.ManualAttach != test.isManual || n.Weight != old.Weight {
			t.Errorf("%s: %+v became %+v", test.name, old, n)
		}
		if top.Job.IsAutoCancelled() != test.isAuto {
			t.Errorf("%s: %+v", test.name, top.Job)
		}
	}
}

func TestQueriesAndChangesWithoutJob(t *testing.T) {
	top := clusterOf(3, "123")
	if top.AutoReplacedNode() != 0 || top.CountDeferred() != 0 || top.AwaitedNodes() != nil {
		t.Error("a query found a job")
	}
	if _, err := top.AbandonJob(nodeList{1}); !errors.Is(err, ErrNoJob) {
		t.Errorf("AbandonJob: %v", err)
	}
}

// A job waits for the deletes of an attached node only if it has nothing else to do. Node 5 is leaving.
func TestAwaitedNodes(t *testing.T) {
	for _, test := range []struct {
		set         string
		hasDeferred bool
		want        nodeList
	}{
		{"12 queued 123 deleting 4", true, nodeList{3}},
		{"12 joining 123 deleting 4", true, nodeList{3}},
		{"123 deleting 45", true, nodeList{4}},
		{"123 deleting 45", false, nil},
	} {
		top := clusterOf(5, test.set)
		top.Nodes[4].State, top.Job = Leaving, &Job{HasDeferred: test.hasDeferred}
		if got := top.AwaitedNodes(); !slices.Equal(got, test.want) {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

// Only a job that gives up lost replicas can replace another one, which must be cancelled.
func TestOnlyGiveUpSupersedesCancelledJob(t *testing.T) {
	for _, outcome := range []JobOutcome{JobRunning, JobCancelled} {
		for _, givesUp := range []bool{false, true} {
			top := clusterOf(3, "123")
			top.Job = &Job{Outcome: outcome}
			_, err := top.StartJob(Change{Kind: KindRebalance, GiveUpLost: givesUp}, nil, 1)
			if errors.Is(err, ErrJobRunning) == (givesUp && outcome == JobCancelled) {
				t.Errorf("outcome %q, gives up: %t: %v", outcome, givesUp, err)
			}
		}
	}
}

// Node 4 is leaving, and node 2 is dead. A retry only queues buckets, and does not change the managers.
func TestAdvanceJobRetriesWaitsOrFinishes(t *testing.T) {
	for _, test := range []struct {
		name, set string
		job       Job
		deferred  int
		want      string
	}{
		{"drained", "123", Job{}, 0, "finishes"},
		{"migrating", "123 leaving 124", Job{}, 0, "waits"},
		{"not drained", "124", Job{}, 0, "queues"},
		{"deferred", "124", Job{HasDeferred: true}, 16, "queues"},
		{"deferred until a delete", "124 deleting 3", Job{HasDeferred: true}, 16, "waits"},
		{"nothing left to retry", "123", Job{HasDeferred: true}, 0, "continues"},
		{"quorum lost", "489", Job{}, 0, "waits"},
		{"cancelled", "124", Job{HasDeferred: true, Outcome: JobCancelled}, 0, "finishes"},
	} {
		top := clusterOf(4, test.set)
		top.Nodes[3].State, top.Job, top.Managers = Leaving, &test.job, nodeList{3}
		next, ok := top.AdvanceJob(nil, 1, 2)
		got := "continues"
		switch {
		case !ok:
			got = "waits"
		case next.Job == nil:
			got = "finishes"
		case countSets(next, isQueued) == next.Buckets:
			got = "queues"
		}
		if got != test.want || top.CountDeferred() != test.deferred {
			t.Errorf("%s: the job has %d deferred buckets and %s", test.name, top.CountDeferred(), got)
		}
		if ok && !slices.Equal(next.Managers, top.Managers) {
			t.Errorf("%s: got the managers %v", test.name, next.Managers)
		}
	}
}

// A retry attaches a live node that has lost its data, but no new node and none that waits for the operator.
func TestRetryReattachesOnlyWipedNodes(t *testing.T) {
	for _, test := range []struct {
		incarnation kv.Incarnation
		isManual    bool
		dead        nodeList
		want        NodeState
	}{
		{2, false, nil, Attached},
		{1, false, nil, Recognised},
		{2, true, nil, Recognised},
		{2, false, nodeList{5}, Recognised},
	} {
		top := clusterWithSpare()
		top.Nodes[4].Incarnation, top.Nodes[4].ManualAttach = test.incarnation, test.isManual
		top.Job = &Job{HasDeferred: true}
		if next, _ := top.AdvanceJob(nil, 1, test.dead...); next.Nodes[4].State != test.want {
			t.Errorf("%+v: the node is %v", test, next.Nodes[4].State)
		}
	}
}

// A replacement node that rejoins without its data inherits the old node's weight again.
func TestWipedReplacementInheritsTheWeight(t *testing.T) {
	top := clusterWithSpare()
	top = must(t)(top.StartJob(changeOf(KindReplace, 4, 5), nil, 1))
	top = must(t)(top.StartNewIncarnation(5))
	top = must(t)(top.Join(Node{ID: 5, Weight: 2}))
	if next, _ := top.AdvanceJob(nil, 2); next.Nodes[4].Weight != 1 {
		t.Errorf("got %+v, want weight 1", next.Nodes[4])
	}
}

// A job's duration excludes a pause that lasts until its end. Removing a throttle does not make it throttled.
func TestHistoryOfJobCancelledWhilePaused(t *testing.T) {
	top := clusterWithSpare()
	top = must(t)(top.StartJob(changeOf(KindAttach, 5), nil, 100))
	top = must(t)(top.SetThrottle(0))
	top = must(t)(top.PauseJob(300))
	top = must(t)(top.CancelJob())
	top, _ = top.AdvanceJob(nil, 1000)
	if j := top.JobHistory[0]; j.ActiveMillis() != 200 || j.PausedAt != 0 || j.Throttled {
		t.Errorf("got %+v, want 200 active milliseconds without a throttle", j)
	}
}
