package topology_test

import (
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
)

// itself is the topology in which a job has begun that nobody has asked for.
func itself(t *testing.T, top topology.Topology, c topology.Change) topology.Topology {
	t.Helper()
	next := begun(t, top, c)
	next.Job.Auto = true
	return next
}

// abandoned is that in which the cluster has cancelled it for the sake of a node, and it has
// come to its end without that one.
func abandoned(t *testing.T, top topology.Topology, id unkai.NodeID) topology.Topology {
	t.Helper()
	if got := top.AwaitedNodes(); !slices.Equal(got, []unkai.NodeID{id}) {
		t.Fatalf("it waits for %v, want %v", got, id)
	}
	next, err := top.AbandonJob([]unkai.NodeID{id}, id)
	if err != nil {
		t.Fatal(err)
	}
	for b := range next.ReplicaSets {
		if s := &next.ReplicaSets[b]; len(s.Joining)+len(s.Queued) > 0 {
			t.Fatalf("bucket %d goes on: %+v", b, s)
		}
	}
	for range 4 {
		if err := next.Seal(); err != nil {
			t.Fatal(err)
		}
		var heard []unkai.Seat
		for _, n := range next.Nodes {
			if n.ID != id {
				heard = append(heard, n.Seat)
			}
		}
		var free []unkai.Bucket
		for b := range unkai.Bucket(next.Buckets) {
			if next.CanRelease(b, heard) {
				free = append(free, b)
			}
		}
		if next.CountMigrating() > 0 {
			next = next.AdvanceMigrations(nil, free, 0, nil, id)
		} else if then, ok := next.AdvanceJob(nil, 1); ok {
			next = then
		}
	}
	if next.Job != nil {
		t.Fatalf("it has not ended: %+v, %d on their way", next.Job, next.CountMigrating())
	}
	last := next.JobHistory[len(next.JobHistory)-1]
	if last.Outcome != topology.JobCancelled || !slices.Equal(last.UnresponsiveNodes, []unkai.NodeID{id}) {
		t.Errorf("%+v", last)
	}
	if j := next.AbandonedJob(id); j == nil || j.ID != last.ID {
		t.Errorf("by %+v it was given up, want job %d", j, last.ID)
	}
	return next
}

// A job that nobody has asked for and that its newcomer lets down ends. The newcomer holds
// nothing, and waits for nobody to say that it is wanted; when an operator has cancelled the
// job it does.
func TestANewcomerThatIsMissed(t *testing.T) {
	top := joined(t, forgotten(grown(t, first(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	for _, c := range []topology.Change{attach(13), {Kind: topology.KindReplace, Nodes: []unkai.NodeID{11, 13}}} {
		for what, at := range map[string]func(topology.Topology) topology.Topology{"due": func(t topology.Topology) topology.Topology { return t }, "joining": sent} {
			job := at(itself(t, top, c))
			next := abandoned(t, job, 13)
			if n, _ := next.Node(13); n.State != topology.Recognised || n.ManualAttach || holds(next, n.Seat) != 0 {
				t.Errorf("%s, %s: %+v", c.Kind, what, n)
			}
			if n, _ := next.Node(11); n.State != topology.Attached {
				t.Errorf("%s, %s: %+v", c.Kind, what, n)
			}
			byHand, err := job.CancelJob()
			if n, _ := byHand.Node(13); err != nil || !n.ManualAttach || byHand.Job.UnresponsiveNodes != nil {
				t.Errorf("%s, %s, by an operator: %+v, %v", c.Kind, what, n, err)
			}
			again := ended(t, begun(t, forgotten(next), c), nil)
			if j := again.AbandonedJob(13); j != nil || len(again.AwaitedNodes()) != 0 {
				t.Errorf("it has got its share, and was given up by %+v", j)
			}
		}
	}
	asked := begun(t, top, attach(13))
	if next, err := asked.AbandonJob([]unkai.NodeID{13}); err == nil {
		t.Errorf("what an operator has asked for: %+v", next.Job)
	}
}

// A node that is back while others take its place, by themselves, keeps all that was not
// switched; who was to take its place, and has got nothing, need not be asked for again. In a
// version that does not know why the job was cancelled the node stays just as well.
func TestAReplacedNodeReturns(t *testing.T) {
	top := joined(t, forgotten(grown(t, first(t, 3, 2, 2), 11, 12, 13)), topology.Node{ID: 14, Weight: 1})
	for _, c := range []topology.Change{{Kind: topology.KindDetach, Nodes: []unkai.NodeID{11}}, {Kind: topology.KindReplace, Nodes: []unkai.NodeID{11, 14}}} {
		job := sent(itself(t, top, c))
		was, _ := job.Node(11)
		if job.AutoReplacedNode() != 11 || was.State != topology.Leaving {
			t.Fatalf("%s: for %v, %+v", c.Kind, job.AutoReplacedNode(), was)
		}
		var moving []unkai.Bucket
		for b := range job.ReplicaSets {
			if len(job.ReplicaSets[b].Joining) > 0 {
				moving = append(moving, unkai.Bucket(b))
			}
		}
		for _, switched := range []int{0, 3, len(moving)} {
			some := job.AdvanceMigrations(moving[:switched], nil, 0, nil)
			next, err := some.CancelAutoReplace()
			if err != nil {
				t.Fatal(err)
			}
			if next.AutoReplacedNode() != 0 {
				t.Error("it is replaced still")
			}
			next = ended(t, next, nil)
			n, ok := next.Node(11)
			if kept := holds(next, n.Seat); !ok || n.ManualAttach || n.State == topology.Leaving || kept != len(moving)-switched {
				t.Errorf("%s, %d switched: %+v holds %d of %d", c.Kind, switched, n, kept, len(moving))
			}
			if heir, _ := next.Node(14); heir.ManualAttach || c.Kind == topology.KindReplace && holds(next, heir.Seat) != switched {
				t.Errorf("%s, %d switched: %+v holds %d", c.Kind, switched, heir, holds(next, heir.Seat))
			}
			if j := next.JobHistory[len(next.JobHistory)-1]; j.ReturnedNode != 11 || j.Outcome != topology.JobCancelled || !j.IsAutoCancelled() {
				t.Errorf("%+v", j)
			}
		}
	}
	asked := begun(t, top, topology.Change{Kind: topology.KindDetach, Nodes: []unkai.NodeID{11}})
	if next, err := asked.CancelAutoReplace(); err == nil {
		t.Errorf("what an operator has asked for: %+v", next.Job)
	}
}

// What was switched to a newcomer before it died is its share.
func TestANewcomerThatIsMissedKeepsItsShare(t *testing.T) {
	top := joined(t, forgotten(grown(t, first(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	for _, c := range []topology.Change{attach(13), {Kind: topology.KindReplace, Nodes: []unkai.NodeID{11, 13}}} {
		job := sent(itself(t, top, c))
		var some []unkai.Bucket
		for b := range job.ReplicaSets {
			if len(job.ReplicaSets[b].Joining) > 0 && len(some) < 3 {
				some = append(some, unkai.Bucket(b))
			}
		}
		next := abandoned(t, job.AdvanceMigrations(some, nil, 0, nil), 13)
		if n, _ := next.Node(13); n.State != topology.Attached || holds(next, n.Seat) != 3 {
			t.Errorf("%s: %+v holds %d", c.Kind, n, holds(next, n.Seat))
		}
		if n, _ := next.Node(11); n.State != topology.Attached {
			t.Errorf("%s: %+v", c.Kind, n)
		}
	}
}

// A job that waits only for a node to forget what it held waits for that one.
func TestWhoHasToForgetIsAwaited(t *testing.T) {
	top := joined(t, forgotten(grown(t, first(t, 3, 2, 2), 11, 12)), topology.Node{ID: 13, Weight: 1})
	top = sent(itself(t, top, attach(13)))
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	var back []topology.EpochRenewal
	for b := range top.ReplicaSets {
		if len(top.ReplicaSets[b].Joining) > 0 {
			back = append(back, topology.EpochRenewal{Bucket: unkai.Bucket(b), Epoch: top.Epoch})
		}
	}
	top, _ = top.RenewEpochs(back)
	if top.CountMigrating() != 0 {
		t.Fatalf("%d move", top.CountMigrating())
	}
	if _, ok := top.AdvanceJob(nil, 1); ok {
		t.Fatal("it waits for nobody")
	}
	abandoned(t, top, 13)
}

// A node that is to get a bucket is waited for as long as a dead one before it is replaced,
// and five minutes at most.
func TestCancelAfter(t *testing.T) {
	for after, want := range map[int64]int64{0: 300_000, 2000: 2000, 300_001: 300_000} {
		if got := (&topology.Topology{AutoReplaceAfter: after}).AutoCancelTimeout(); got != want {
			t.Errorf("replaced after %d: %d, want %d", after, got, want)
		}
	}
}
