package topology_test

import (
	"errors"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/testenv"
)

func mustStartJob(t interface{ Fatal(...any) }, top topology.Topology, c topology.Change) topology.Topology {
	next, err := top.StartJob(c, nil, 1000)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func startAllQueued(top topology.Topology) topology.Topology {
	return top.AdvanceMigrations(nil, nil, top.Buckets, nil)
}

func mustFinishJob(t interface{ Fatal(...any) }, top topology.Topology, size func(kv.Bucket) int64) topology.Topology {
	for range 100 {
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		if top.CountMigrating() > 0 {
			top = top.AdvanceMigrations(allBuckets(top), allBuckets(top), top.Buckets/3, size)
			continue
		}
		top = confirmAllDeletes(top)
		if top.Job == nil {
			return top
		}
		next, ok := top.AdvanceJob(size, 2000)
		if !ok {
			t.Fatal("the job is stuck")
		}
		top = next
	}
	t.Fatal("the job did not finish")
	return top
}

func detachChange(ids ...kv.NodeID) topology.Change {
	return topology.Change{Kind: topology.KindDetach, Nodes: ids}
}

func attachChange(ids ...kv.NodeID) topology.Change {
	return topology.Change{Kind: topology.KindAttach, Nodes: ids}
}

func TestOneJobAtATime(t *testing.T) {
	top := mustStartJob(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12, 13)), detachChange(11))
	if top.Job.ID != 1 || top.Job.StartedAt != 1000 || top.Job.Planned.Buckets != top.CountMigrating() || top.Job.Planned.Replicas == 0 {
		t.Fatalf("%+v", top.Job)
	}
	if _, err := top.StartJob(detachChange(12), nil, 1); !errors.Is(err, topology.ErrJobRunning) {
		t.Error(err)
	}
	if _, ok := top.AdvanceJob(nil, 1); ok {
		t.Error("the job finished while buckets were migrating")
	}
	planned := top.Job.Planned
	top = mustFinishJob(t, top, nil)
	h := top.JobHistory
	if len(h) != 1 || h[0].Outcome != topology.JobDone || h[0].Migrated != planned || h[0].EndedAt != 2000 || len(top.Nodes) != 3 {
		t.Errorf("%+v", h)
	}
	for _, f := range []func() (topology.Topology, error){func() (topology.Topology, error) { return top.PauseJob(1) }, func() (topology.Topology, error) { return top.ResumeJob(1) }, func() (topology.Topology, error) { return top.CancelJob() }} {
		if _, err := f(); !errors.Is(err, topology.ErrNoJob) {
			t.Error(err)
		}
	}
	for _, c := range []topology.Change{{}, {Kind: "dance"}, detachChange(), attachChange(), attachChange(10), attachChange(99), {Kind: topology.KindReplace, Nodes: []kv.NodeID{10}}, {Kind: topology.KindWeigh}, {Kind: topology.KindWeigh, Nodes: []kv.NodeID{10}}, {Kind: topology.KindWeigh, Nodes: []kv.NodeID{10}, Weight: 1001}, {Kind: topology.KindWeigh, Nodes: []kv.NodeID{10, 12, 10}, Weight: 2}, detachChange(12, 12)} {
		if _, err := top.StartJob(c, nil, 1); err == nil {
			t.Errorf("%+v", c)
		}
	}
	for i := range 20 {
		id := kv.NodeID(20 + i)
		top = mustFinishJob(t, mustStartJob(t, mustJoin(t, top, topology.Node{ID: id, Weight: 1}), attachChange(id)), nil)
		top = mustFinishJob(t, mustStartJob(t, top, detachChange(id)), nil)
	}
	if len(top.JobHistory) != 16 || top.JobHistory[15].ID != 41 {
		t.Errorf("got %d jobs in the history, want 16", len(top.JobHistory))
	}
}

func TestPauseAndThrottle(t *testing.T) {
	top := mustStartJob(t, growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12, 13), detachChange(11))
	next, err := top.PauseJob(1)
	if err != nil || !next.Job.Paused || top.Job.Paused || next.CountMigrating() != top.CountMigrating() {
		t.Fatal(next.Job, err)
	}
	if next, err = next.ResumeJob(2); err != nil || next.Job.Paused {
		t.Fatal(next.Job, err)
	}
	if next, err = next.SetThrottle(1 << 20); err != nil || next.Throttle != 1<<20 {
		t.Fatal(next.Throttle, err)
	}
	if _, err := next.SetThrottle(-1); err == nil {
		t.Error("accepted a negative throttle")
	}
}

// Cancelling before any bucket has switched leaves only pending deletes.
func TestCancelBeforeTheSwitch(t *testing.T) {
	start := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12, 13)
	start = mustJoin(t, confirmAllDeletes(start), topology.Node{ID: 14, Weight: 2})
	for _, c := range []topology.Change{
		detachChange(11), attachChange(14),
		{Kind: topology.KindReplace, Nodes: []kv.NodeID{12, 14}},
		{Kind: topology.KindWeigh, Nodes: []kv.NodeID{12}, Weight: 3},
	} {
		top := startAllQueued(mustStartJob(t, start, c))
		next, err := top.CancelJob()
		if err != nil {
			t.Fatal(err)
		}
		if next.CountMigrating() != 0 {
			t.Errorf("%s: %d buckets are still migrating", c.Kind, next.CountMigrating())
		}
		for b := range next.ReplicaSets {
			if !slices.Equal(sortedSeats(next.ReplicaSets[b].Replicas), sortedSeats(start.ReplicaSets[b].Replicas)) {
				t.Fatalf("%s: bucket %d: %+v", c.Kind, b, next.ReplicaSets[b])
			}
			if moved := len(top.ReplicaSets[b].Joining) > 0; moved != (next.ReplicaSets[b].Epoch == next.Epoch) {
				t.Fatalf("%s: bucket %d has epoch %d", c.Kind, b, next.ReplicaSets[b].Epoch)
			}
		}
		for i, n := range next.Nodes {
			want := start.Nodes[i]
			want.ManualAttach = n.ID == 14 && c.Kind != topology.KindDetach && c.Kind != topology.KindWeigh
			if n != want {
				t.Errorf("%s: %+v, want %+v", c.Kind, n, want)
			}
		}
		if _, err := next.CancelJob(); err == nil {
			t.Error("cancelled twice")
		}
		if next = mustFinishJob(t, next, nil); next.JobHistory[0].Outcome != topology.JobCancelled || next.JobHistory[0].Migrated.Buckets != 0 {
			t.Errorf("%+v", next.JobHistory)
		}
	}
}

// sortedSeats ignores the order, which only selects the coordinator.
func sortedSeats(seats []kv.Seat) []kv.Seat { return slices.Sorted(slices.Values(seats)) }

// The targets of cancelled migrations must delete their copies, and earlier pending deletes remain.
// Until then, a new job defers those buckets.
func TestCancelLeavesPendingDeletes(t *testing.T) {
	top := confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12))
	top = startAllQueued(mustStartJob(t, mustJoin(t, top, topology.Node{ID: 13, Weight: 1}), attachChange(13)))
	var moving []kv.Bucket
	for b := range top.ReplicaSets {
		if len(top.ReplicaSets[b].Joining) > 0 {
			moving = append(moving, kv.Bucket(b))
		}
	}
	for range 2 {
		next, err := top.CancelJob()
		if err != nil {
			t.Fatal(err)
		}
		n13, _ := next.Node(13)
		if got := next.PendingDeletes(n13.Seat); !slices.Equal(got, moving) {
			t.Fatalf("node 13 has pending deletes %v, want %v", got, moving)
		}
		next, ok := next.AdvanceJob(nil, 1)
		if !ok {
			t.Fatal("a cancelled job does not end")
		}
		top = mustStartJob(t, next, attachChange(13))
		if !top.Job.HasDeferred || top.CountMigrating() > 0 {
			t.Fatalf("%d buckets are migrating to a node with pending deletes", top.CountMigrating())
		}
		if _, ok := top.AdvanceJob(nil, 1); ok {
			t.Fatal("the job does not wait")
		}
	}
	n13, _ := top.Node(13)
	some := len(moving) / 2
	next := top.ConfirmDeletes(map[kv.Seat][]kv.Bucket{n13.Seat: moving[:some]})
	next, ok := next.AdvanceJob(nil, 1)
	if !ok || next.CountMigrating() != some || !next.Job.HasDeferred {
		t.Fatalf("got %d migrating buckets, want %d; job %+v", next.CountMigrating(), some, next.Job)
	}
	if next = mustFinishJob(t, next, nil); next.JobHistory[len(next.JobHistory)-1].Migrated.Buckets != len(moving) {
		t.Errorf("%+v", next.JobHistory)
	}
}

func TestPendingDeletesSurviveOtherMigrations(t *testing.T) {
	top := confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12))
	top = startAllQueued(mustStartJob(t, mustJoin(t, top, topology.Node{ID: 13, Weight: 1}), attachChange(13)))
	next, err := top.CancelJob()
	if err != nil {
		t.Fatal(err)
	}
	n13, _ := next.Node(13)
	want := next.PendingDeletes(n13.Seat)
	next, _ = next.AdvanceJob(nil, 1)
	next = startAllQueued(mustStartJob(t, mustJoin(t, next, topology.Node{ID: 14, Weight: 5}), attachChange(14)))
	if next.CountMigrating() == 0 {
		t.Fatal("nothing moves")
	}
	next = next.AdvanceMigrations(allBuckets(next), nil, 1<<16, nil)
	next = next.AdvanceMigrations(nil, allBuckets(next), 1<<16, nil)
	if got := next.PendingDeletes(n13.Seat); !slices.Equal(got, want) {
		t.Errorf("node 13 has pending deletes %v, want %v", got, want)
	}
}

// Placements that result from many changes are the hardest case for minimizing moves.
func TestJobsMoveMinimumReplicas(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 1))
		top := topology.New(3, 256, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		last := kv.NodeID(1)
		for range 12 {
			some := top.Nodes[r.IntN(len(top.Nodes))].ID
			c := detachChange(some)
			switch {
			case len(top.Nodes) < 5 || r.IntN(3) == 0:
				last++
				top = mustJoin(t, top, topology.Node{ID: last, Weight: 1 + r.IntN(2)})
				c = attachChange(last)
			case r.IntN(2) == 0:
				c = topology.Change{Kind: topology.KindWeigh, Nodes: []kv.NodeID{some}, Weight: 1 + r.IntN(2)}
			}
			before := top
			top = mustFinishJob(t, mustStartJob(t, top, c), nil)
			if moved, least := top.JobHistory[len(top.JobHistory)-1].Migrated.Replicas, minMoves(before, top); moved != least {
				t.Errorf("%+v: moved %d replicas, want the minimum of %d", c, moved, least)
			}
		}
	}
}

// Switched buckets stay on their new replicas. A node that has received some stays attached, and a
// later rebalance evens out the shares.
func TestCancelAfterSomeBucketsSwitched(t *testing.T) {
	top := confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12))
	top = startAllQueued(mustStartJob(t, mustJoin(t, top, topology.Node{ID: 13, Weight: 1}), attachChange(13)))
	var some []kv.Bucket
	for b := range top.ReplicaSets {
		if len(top.ReplicaSets[b].Joining) > 0 && len(some) < 3 {
			some = append(some, kv.Bucket(b))
		}
	}
	next := top.AdvanceMigrations(some, nil, 0, func(kv.Bucket) int64 { return 10 })
	next, err := next.CancelJob()
	if err != nil {
		t.Fatal(err)
	}
	if n, _ := next.Node(13); n.State != topology.Attached || countBuckets(next, n.Seat) == 0 || next.CountMigrating() != 3 {
		t.Fatalf("%+v, %d buckets migrating", n, next.CountMigrating())
	}
	next = mustFinishJob(t, next, nil)
	if h := next.JobHistory[0]; h.Outcome != topology.JobCancelled || h.Migrated.Buckets != 3 || h.Migrated.Bytes != 10*int64(h.Migrated.Replicas) {
		t.Errorf("%+v", h)
	}
	next = mustFinishJob(t, mustStartJob(t, next, topology.Change{Kind: topology.KindRebalance}), nil)
	if n, _ := next.Node(13); countBuckets(next, n.Seat) != 12 {
		t.Errorf("node 13 holds %d buckets of 16", countBuckets(next, n.Seat))
	}
}

// A job does what its plan predicts, moves close to the minimum and leaves even shares. Some jobs
// are cancelled midway.
func TestPlanMatchesJob(t *testing.T) {
	testenv.SetRapidChecks(t, testenv.ByTier(50, 100))
	worst := 1.0
	defer func() { t.Logf("at most %.3f times the least possible moved", worst) }()
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(1, 3).Draw(t, "n")
		top := topology.New(1, 256, n, n/2+1, n/2+1, topology.Node{ID: 1, Weight: 1})
		last := kv.NodeID(1)
		for range rapid.IntRange(1, 10).Draw(t, "jobs") {
			c := drawJobChange(t, &top, &last)
			loads := []topology.NodeLoad{}
			for _, m := range top.Nodes {
				loads = append(loads, topology.NodeLoad{Node: m.ID, Alive: rapid.IntRange(0, 9).Draw(t, "dead") > 0, Bytes: int64(rapid.IntRange(0, 1<<20).Draw(t, "bytes"))})
			}
			plan, err := top.Plan(c, loads)
			size := top.EstimateBucketSizes(loads)
			next, berr := top.StartJob(c, size, 5, topology.UnreachableNodes(loads)...)
			if (err == nil) != (berr == nil) {
				t.Fatalf("%+v: Plan returned %v, StartJob returned %v", c, err, berr)
			}
			if err != nil {
				continue
			}
			sum := topology.MigrationSize{Buckets: plan.Size.Buckets}
			for _, f := range plan.Transfers {
				sum.Replicas, sum.Bytes = sum.Replicas+f.Size.Replicas, sum.Bytes+f.Size.Bytes
			}
			if sum != plan.Size || plan.Size != next.Job.Planned {
				t.Fatalf("transfers %+v, plan %+v, job %+v", sum, plan.Size, next.Job.Planned)
			}
			if rapid.IntRange(0, 5).Draw(t, "cancel") == 0 {
				cancelAndRebalance(t, &top, next)
				continue
			}
			before := top
			top = mustFinishJob(t, next, size)
			if got := top.JobHistory[len(top.JobHistory)-1]; got.Migrated != plan.Size {
				t.Fatalf("planned %+v, moved %+v", plan.Size, got.Migrated)
			}
			for _, s := range plan.Nodes {
				m, ok := top.Node(s.Node)
				if !ok != (s.State == topology.Leaving) || ok && countBuckets(top, m.Seat) != s.ReplicasAfter {
					t.Fatalf("planned %+v, got node %+v", s, m)
				}
				prev, _ := before.Node(s.Node)
				if countBuckets(before, prev.Seat) != s.ReplicasBefore || s.BytesPeak < max(s.BytesBefore, s.BytesAfter) {
					t.Fatalf("%+v", s)
				}
				if d := math.Abs(float64(s.ReplicasAfter) - s.IdealAfter); d > 1 && d > s.IdealAfter/20 {
					t.Fatalf("%+v", s)
				}
			}
			if got, least := plan.Size.Replicas, minMoves(before, top); float64(got) > 1.1*float64(least)+1 {
				t.Fatalf("%s moves %v replicas, but the minimum is %d", c.Kind, got, least)
			} else if least > 0 {
				worst = max(worst, float64(got)/float64(least))
			}
		}
	})
}

func drawJobChange(t *rapid.T, top *topology.Topology, last *kv.NodeID) topology.Change {
	pick := func(label string) kv.NodeID {
		return top.Nodes[rapid.IntRange(0, len(top.Nodes)-1).Draw(t, label)].ID
	}
	joinNew := func() kv.NodeID {
		*last++
		*top = mustJoin(t, *top, topology.Node{ID: *last, Weight: 1})
		return *last
	}
	switch rapid.IntRange(0, 5).Draw(t, "kind") {
	case 0:
		return attachChange(joinNew())
	case 1:
		return attachChange(joinNew(), joinNew())
	case 2:
		return detachChange(pick("gone"))
	case 3:
		return topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{pick("old"), joinNew()}}
	case 4:
		return topology.Change{Kind: topology.KindWeigh, Nodes: []kv.NodeID{pick("weighed")}, Weight: rapid.IntRange(1, 2).Draw(t, "weight")}
	}
	return topology.Change{Kind: topology.KindRebalance}
}

// cancelAndRebalance cancels a job after some buckets have switched, and then rebalances.
func cancelAndRebalance(t *rapid.T, top *topology.Topology, next topology.Topology) {
	next = next.AdvanceMigrations(nil, nil, rapid.IntRange(0, next.Buckets).Draw(t, "sent"), nil)
	next = next.AdvanceMigrations(allBuckets(next)[:rapid.IntRange(0, next.Buckets).Draw(t, "switched")], nil, 0, nil)
	next, err := next.CancelJob()
	if err != nil {
		t.Fatal(err)
	}
	next = mustFinishJob(t, next, nil)
	for _, m := range next.Nodes {
		if m.State == topology.Leaving || m.State == topology.Recognised && countBuckets(next, m.Seat) > 0 {
			t.Fatalf("%+v holds %d buckets", m, countBuckets(next, m.Seat))
		}
	}
	*top = mustFinishJob(t, mustStartJob(t, next, topology.Change{Kind: topology.KindRebalance}), nil)
}

func TestPlanReportsRisks(t *testing.T) {
	top := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)
	top, err := top.SetThrottle(100)
	if err != nil {
		t.Fatal(err)
	}
	loads := []topology.NodeLoad{{Node: 10, Alive: true, Bytes: 1600, Used: 3200, Limit: 3300}, {Node: 11, Alive: true, Bytes: 1600}, {Node: 12}}
	plan, err := top.Plan(detachChange(12), loads)
	if err != nil {
		t.Fatal(err)
	}
	if plan.Tolerance.Before != 0 || plan.Tolerance.During != 0 || plan.Tolerance.After != 0 ||
		plan.WaitingBuckets != 0 || plan.Size.Replicas != 0 || plan.ExpectedMillis != 0 {
		t.Errorf("two of three: %+v", plan)
	}
	loads[1].Alive = false
	if plan, err = top.Plan(detachChange(12), loads); err != nil || plan.WaitingBuckets != 16 ||
		plan.Tolerance.During != -1 {
		t.Errorf("one of three: %+v, %v", plan, err)
	}
	loads[1].Alive, loads[2].Alive = true, true
	top = mustJoin(t, top, topology.Node{ID: 13, Weight: 1})
	top = mustStartJob(t, top, attachChange(13))
	top = mustFinishJob(t, top, nil)
	loads = append(loads, topology.NodeLoad{Node: 13, Alive: true, Bytes: 1200})
	plan, err = top.Plan(detachChange(11), loads)
	if err != nil || !reflect.DeepEqual(plan.NoSpace, []kv.NodeID{10}) || plan.Tolerance.Before != 1 ||
		plan.Tolerance.After != 1 {
		t.Errorf("%+v, %v", plan, err)
	}
}

func TestCancelUndoesOnlyTheJobsChanges(t *testing.T) {
	start := mustJoin(t, confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)), topology.Node{ID: 14, Weight: 2})
	zone := "z"
	top := mustStartJob(t, start, topology.Change{Kind: topology.KindWeigh, Nodes: []kv.NodeID{11, 12, 14}, Weight: 3, Zone: &zone})
	for i := range top.Nodes {
		if top.Nodes[i].ID == 12 {
			top.Nodes[i].Weight, top.Nodes[i].Zone = 5, "y" // The node changed these itself during the job.
		}
	}
	next, err := top.CancelJob()
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range start.Nodes {
		if want.ID == 12 {
			want.Weight, want.Zone = 5, "y"
		}
		if next.Nodes[i] != want {
			t.Errorf("%+v, want %+v", next.Nodes[i], want)
		}
	}
}

func TestSetAutoReplace(t *testing.T) {
	top := newSingleNode(t, 3, 2, 2)
	next, err := top.SetAutoReplace(topology.MinAutoReplace)
	if err != nil || next.AutoReplaceAfter != topology.MinAutoReplace || next.Epoch != top.Epoch+1 || next.Seal() != nil {
		t.Errorf("%+v, %v", next.AutoReplaceAfter, err)
	}
	if got, err := topology.Decode(next.Encode()); err != nil || got.AutoReplaceAfter != topology.MinAutoReplace {
		t.Errorf("decoded %+v, %v", got, err)
	}
	if next, err = next.SetAutoReplace(0); err != nil || next.AutoReplaceAfter != 0 {
		t.Errorf("%+v, %v", next.AutoReplaceAfter, err)
	}
	for _, delay := range []int64{-1, topology.MinAutoReplace - 1} {
		if _, err := top.SetAutoReplace(delay); err == nil {
			t.Errorf("%d milliseconds", delay)
		}
		invalid := next
		if invalid.AutoReplaceAfter = delay; invalid.Seal() == nil {
			t.Errorf("sealed with %d milliseconds", delay)
		}
	}
}
