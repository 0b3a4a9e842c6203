package topology_test

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func startAutoJob(t *testing.T, top topology.Topology, c topology.Change) topology.Topology {
	t.Helper()
	next := mustStartJob(t, top, c)
	next.Job.Auto = true
	return next
}

// abandonAndFinishJob abandons the job because of node id and finishes it without that node.
func abandonAndFinishJob(t *testing.T, top topology.Topology, id kv.NodeID) topology.Topology {
	t.Helper()
	if got := top.AwaitedNodes(); !slices.Equal(got, []kv.NodeID{id}) {
		t.Fatalf("AwaitedNodes() = %v, want %v", got, id)
	}
	next, err := top.AbandonJob([]kv.NodeID{id}, id)
	if err != nil {
		t.Fatal(err)
	}
	for b := range next.ReplicaSets {
		if s := &next.ReplicaSets[b]; len(s.Joining)+len(s.Queued) > 0 {
			t.Fatalf("bucket %d is still migrating: %+v", b, s)
		}
	}
	for range 4 {
		if err := next.Seal(); err != nil {
			t.Fatal(err)
		}
		var informed []kv.Seat
		for _, n := range next.Nodes {
			if n.ID != id {
				informed = append(informed, n.Seat)
			}
		}
		var released []kv.Bucket
		for b := range kv.Bucket(next.Buckets) {
			if next.CanRelease(b, informed) {
				released = append(released, b)
			}
		}
		if next.CountMigrating() > 0 {
			next = next.AdvanceMigrations(nil, released, 0, nil, id)
		} else if advanced, ok := next.AdvanceJob(nil, 1); ok {
			next = advanced
		}
	}
	if next.Job != nil {
		t.Fatalf("job did not finish: %+v, %d buckets migrating", next.Job, next.CountMigrating())
	}
	last := next.JobHistory[len(next.JobHistory)-1]
	if last.Outcome != topology.JobCancelled || !slices.Equal(last.UnresponsiveNodes, []kv.NodeID{id}) {
		t.Errorf("%+v", last)
	}
	if j := next.AbandonedJob(id); j == nil || j.ID != last.ID {
		t.Errorf("AbandonedJob() = %+v, want job %d", j, last.ID)
	}
	return next
}

// An automatic job ends if its new node is unresponsive. The node holds nothing and can still be
// attached automatically, unlike after a cancellation by an operator.
func TestAbandonJobKeepsAutoAttach(t *testing.T) {
	top := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	for _, c := range []topology.Change{attachChange(13), {Kind: topology.KindReplace, Nodes: []kv.NodeID{11, 13}}} {
		for stage, advance := range map[string]func(topology.Topology) topology.Topology{"due": func(t topology.Topology) topology.Topology { return t }, "joining": startAllQueued} {
			job := advance(startAutoJob(t, top, c))
			next := abandonAndFinishJob(t, job, 13)
			if n, _ := next.Node(13); n.State != topology.Recognised || n.ManualAttach || countBuckets(next, n.Seat) != 0 {
				t.Errorf("%s, %s: %+v", c.Kind, stage, n)
			}
			if n, _ := next.Node(11); n.State != topology.Attached {
				t.Errorf("%s, %s: %+v", c.Kind, stage, n)
			}
			byHand, err := job.CancelJob()
			if n, _ := byHand.Node(13); err != nil || !n.ManualAttach || byHand.Job.UnresponsiveNodes != nil {
				t.Errorf("%s, %s, by an operator: %+v, %v", c.Kind, stage, n, err)
			}
			again := mustFinishJob(t, mustStartJob(t, confirmAllDeletes(next), c), nil)
			if j := again.AbandonedJob(13); j != nil || len(again.AwaitedNodes()) != 0 {
				t.Errorf("AbandonedJob() = %+v after the node was attached, want nil", j)
			}
		}
	}
	manual := mustStartJob(t, top, attachChange(13))
	if next, err := manual.AbandonJob([]kv.NodeID{13}); err == nil {
		t.Errorf("abandoned an operator's job: %+v", next.Job)
	}
}

// A node that returns during its automatic replacement keeps the buckets that have not switched,
// and the replacement node can still be attached automatically. The result does not depend on a
// release knowing why the job was cancelled.
func TestCancelAutoReplaceKeepsReturnedNode(t *testing.T) {
	top := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12, 13)), topology.Node{ID: 14, Weight: 1})
	for _, c := range []topology.Change{{Kind: topology.KindDetach, Nodes: []kv.NodeID{11}}, {Kind: topology.KindReplace, Nodes: []kv.NodeID{11, 14}}} {
		job := startAllQueued(startAutoJob(t, top, c))
		prev, _ := job.Node(11)
		if job.AutoReplacedNode() != 11 || prev.State != topology.Leaving {
			t.Fatalf("%s: for %v, %+v", c.Kind, job.AutoReplacedNode(), prev)
		}
		var moving []kv.Bucket
		for b := range job.ReplicaSets {
			if len(job.ReplicaSets[b].Joining) > 0 {
				moving = append(moving, kv.Bucket(b))
			}
		}
		for _, switched := range []int{0, 3, len(moving)} {
			switchedPart := job.AdvanceMigrations(moving[:switched], nil, 0, nil)
			next, err := switchedPart.CancelAutoReplace()
			if err != nil {
				t.Fatal(err)
			}
			if next.AutoReplacedNode() != 0 {
				t.Error("the node is still being replaced")
			}
			next = mustFinishJob(t, next, nil)
			n, ok := next.Node(11)
			if kept := countBuckets(next, n.Seat); !ok || n.ManualAttach || n.State == topology.Leaving || kept != len(moving)-switched {
				t.Errorf("%s, %d switched: %+v holds %d of %d", c.Kind, switched, n, kept, len(moving))
			}
			if replacement, _ := next.Node(14); replacement.ManualAttach || c.Kind == topology.KindReplace && countBuckets(next, replacement.Seat) != switched {
				t.Errorf("%s, %d switched: %+v holds %d", c.Kind, switched, replacement, countBuckets(next, replacement.Seat))
			}
			if j := next.JobHistory[len(next.JobHistory)-1]; j.ReturnedNode != 11 || j.Outcome != topology.JobCancelled || !j.IsAutoCancelled() {
				t.Errorf("%+v", j)
			}
		}
	}
	manual := mustStartJob(t, top, topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{11}})
	if next, err := manual.CancelAutoReplace(); err == nil {
		t.Errorf("automatically cancelled an operator's job: %+v", next.Job)
	}
}

// Buckets that switched to a new node before it died stay with it.
func TestAbandonJobKeepsSwitchedBuckets(t *testing.T) {
	top := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	for _, c := range []topology.Change{attachChange(13), {Kind: topology.KindReplace, Nodes: []kv.NodeID{11, 13}}} {
		job := startAllQueued(startAutoJob(t, top, c))
		var switchedPart []kv.Bucket
		for b := range job.ReplicaSets {
			if len(job.ReplicaSets[b].Joining) > 0 && len(switchedPart) < 3 {
				switchedPart = append(switchedPart, kv.Bucket(b))
			}
		}
		next := abandonAndFinishJob(t, job.AdvanceMigrations(switchedPart, nil, 0, nil), 13)
		if n, _ := next.Node(13); n.State != topology.Attached || countBuckets(next, n.Seat) != 3 {
			t.Errorf("%s: %+v holds %d", c.Kind, n, countBuckets(next, n.Seat))
		}
		if n, _ := next.Node(11); n.State != topology.Attached {
			t.Errorf("%s: %+v", c.Kind, n)
		}
	}
}

func TestNodeWithPendingDeleteIsAwaited(t *testing.T) {
	top := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	top = startAllQueued(startAutoJob(t, top, attachChange(13)))
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	var renewals []topology.EpochRenewal
	for b := range top.ReplicaSets {
		if len(top.ReplicaSets[b].Joining) > 0 {
			renewals = append(renewals, topology.EpochRenewal{Bucket: kv.Bucket(b), Epoch: top.Epoch})
		}
	}
	top, _ = top.RenewEpochs(renewals)
	if top.CountMigrating() != 0 {
		t.Fatalf("%d buckets are migrating, want 0", top.CountMigrating())
	}
	if _, ok := top.AdvanceJob(nil, 1); ok {
		t.Fatal("the job advanced despite pending deletes")
	}
	abandonAndFinishJob(t, top, 13)
}

// The timeout equals the auto-replace delay, capped at five minutes.
func TestAutoCancelTimeout(t *testing.T) {
	for after, want := range map[int64]int64{0: 300_000, 2000: 2000, 300_001: 300_000} {
		if got := (&topology.JobTable{AutoReplaceAfter: after}).AutoCancelTimeout(); got != want {
			t.Errorf("replaced after %d: %d, want %d", after, got, want)
		}
	}
}
