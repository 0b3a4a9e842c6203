package topology

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// runJob advances the job until it finishes or can make no progress.
func runJob(t *testing.T, top Topology) Topology {
	t.Helper()
	all := make([]kv.Bucket, top.Buckets)
	for b := range all {
		all[b] = kv.Bucket(b)
	}
	for range 10 {
		for range 4 { // Start, switch and release the buckets.
			top = mustSeal(t)(top.AdvanceMigrations(all, all, top.Buckets/2, nil), nil)
		}
		deleted := map[kv.Seat][]kv.Bucket{}
		for _, n := range top.Nodes {
			deleted[n.Seat] = top.PendingDeletes(n.Seat)
		}
		top = mustSeal(t)(top.ConfirmDeletes(deleted), nil)
		next, ok := top.AdvanceJob(nil, 2)
		if !ok {
			break
		}
		if top = mustSeal(t)(next, nil); top.Job == nil {
			break
		}
	}
	return top
}

// requireFullyReplicated checks that the job is done and that every bucket has three active
// replicas.
func requireFullyReplicated(t *testing.T, top Topology) {
	t.Helper()
	if top.Job != nil || len(top.JobHistory) == 0 || top.JobHistory[len(top.JobHistory)-1].Outcome != JobDone {
		t.Fatalf("the job is not done: %+v, %+v", top.Job, top.JobHistory)
	}
	for b := range top.ReplicaSets {
		if s := top.ReplicaSets[b]; len(s.Replicas) != 3 || slices.ContainsFunc(s.Replicas, top.isRetired) {
			t.Fatalf("bucket %d: %+v of %+v", b, s, top.Nodes)
		}
	}
}

// The replacement node restarts without its data. It still takes over, and no other bucket moves.
func TestReplaceContinuesAfterNewNodeLosesData(t *testing.T) {
	top := newThreeNodeCluster(t)
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1, ManualAttach: true}))
	top = mustSeal(t)(top.StartJob(Change{Kind: KindReplace, Nodes: []kv.NodeID{1, 4}}, nil, 1))
	planned := top.Job.Planned
	top = mustSeal(t)(top.AdvanceMigrations(nil, nil, top.Buckets, nil), nil)
	top = mustSeal(t)(top.AdvanceMigrations([]kv.Bucket{0, 1, 2}, nil, 0, nil), nil)
	top = mustSeal(t)(top.StartNewIncarnation(4))
	top = runJob(t, top)
	requireFullyReplicated(t, top)
	for b := range top.ReplicaSets {
		if !hasSameMembers(top.ReplicaSets[b].Replicas, []kv.Seat{2, 3, 5}) {
			t.Errorf("bucket %d: %+v", b, top.ReplicaSets[b])
		}
	}
	if h := top.JobHistory[0]; h.Migrated.Buckets < planned.Buckets || h.Migrated.Replicas != h.Planned.Replicas {
		t.Errorf("%+v", h)
	}
	if _, ok := top.Node(1); ok {
		t.Error("the old node is still a member")
	}
}

// The old node loses its data while a bucket is deferred. That bucket must migrate too.
func TestReplaceContinuesAfterOldNodeLosesData(t *testing.T) {
	top := newThreeNodeCluster(t)
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1, ManualAttach: true}))
	top.ReplicaSets[0].PendingDelete = []kv.Seat{4}
	top = mustSeal(t)(top.StartJob(Change{Kind: KindReplace, Nodes: []kv.NodeID{1, 4}}, nil, 1))
	top = mustSeal(t)(top.StartNewIncarnation(1))
	requireFullyReplicated(t, runJob(t, top))
}

// A job completes its change even if any node starts a new incarnation during it.
func TestJobContinuesAfterNodeLosesData(t *testing.T) {
	for _, c := range []Change{
		{Kind: KindWeigh, Nodes: []kv.NodeID{4}, Weight: 3},
		{Kind: KindAttach, Nodes: []kv.NodeID{5}},
		{Kind: KindDetach, Nodes: []kv.NodeID{1}},
	} {
		for _, lost := range []kv.NodeID{4, 5} {
			top := newThreeNodeCluster(t)
			top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1}))
			top = runJob(t, mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{4}}, nil, 1)))
			top = mustSeal(t)(top.Join(Node{ID: 5, Weight: 1}))
			if c.Kind != KindAttach {
				top = runJob(t, mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{5}}, nil, 1)))
			}
			top = mustSeal(t)(top.StartJob(c, nil, 1))
			top = mustSeal(t)(top.StartNewIncarnation(lost))
			top = runJob(t, top)
			requireFullyReplicated(t, top)
			if n, _ := top.Node(lost); n.State != Attached {
				t.Errorf("%s: node %v is %v", c.Kind, lost, n.State)
			}
			if h := top.JobHistory[len(top.JobHistory)-1]; h.Migrated.Buckets == 0 || h.Migrated.Replicas != h.Planned.Replicas {
				t.Errorf("%s, node %v lost its data: planned %+v, moved %+v", c.Kind, lost, h.Planned, h.Migrated)
			}
		}
	}
}
