package jobs

import (
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestStuckJobHasReasonAndNoEstimate(t *testing.T) {
	now := int64(1_000_000)
	c := fakeNodes{
		reachable: map[kv.NodeID]bool{1: true, 2: true, 3: true}, full: map[kv.NodeID]bool{},
		peers: map[kv.NodeID]string{3: "10.0.0.3:11011"},
	}
	o := New(Config{Nodes: c, Now: func() int64 { return now }})
	top := topology.New(1, 16, 2, 1, 2, topology.Node{ID: 1, Weight: 1})
	apply := newApplier(t, &top)
	move := func() {
		for range 4 {
			o.RecordProgress(&top)
			now += 1000
			b := slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool {
				return len(s.Joining) > 0 && len(s.Joining) != len(s.Replicas) || len(s.Joining) == 2
			})
			apply(top.AdvanceMigrations([]kv.Bucket{kv.Bucket(b)}, nil, 16, func(kv.Bucket) int64 { return 10 }), nil)
		}
	}
	apply(top.Join(topology.Node{ID: 2, Weight: 1}))
	apply(top.Join(topology.Node{ID: 3, Weight: 1}))
	apply(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2, 3}}, nil, now))
	apply(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	move()
	if j := o.describeJob(&top, top.Job); j.SecondsLeft == 0 || j.Rate == 0 || !strings.Contains(strings.Join(j.WaitReasons, "\n"), "to be copied") {
		t.Fatalf("running job lacks an estimate or reason: %+v", j)
	}
	for name, test := range map[string]struct {
		begin, end func()
		wantReason string
	}{
		"full": {func() { c.full[3] = true }, func() { c.full[3] = false },
			"free space on node 0000000000000003 (10.0.0.3:11011), which is full (free up space or run 'unkai job cancel')"},
		"unreachable": {func() { c.reachable[3] = false }, func() { c.reachable[3] = true }, " buckets: 0000000000000003 (10.0.0.3:11011)"},
		"no majority": {func() { top.Managers = []kv.NodeID{1, 8, 9} }, func() { top.Managers = []kv.NodeID{1} }, "a majority of the managers"},
		"paused":      {func() { apply(top.PauseJob(now)) }, func() { apply(top.ResumeJob(now)) }, "the job is paused"},
	} {
		test.begin()
		j := o.describeJob(&top, top.Job)
		if j.SecondsLeft != 0 || !strings.Contains(strings.Join(j.WaitReasons, "\n"), test.wantReason) {
			t.Errorf("%s: %v s left, it waits for %q", name, j.SecondsLeft, j.WaitReasons)
		}
		test.end()
		if name == "paused" {
			now += 300
			move() // the pause reset the samples
		}
		if j := o.describeJob(&top, top.Job); j.SecondsLeft == 0 || len(j.WaitReasons) > 2 {
			t.Errorf("after %s: %v s left, it waits for %q", name, j.SecondsLeft, j.WaitReasons)
		}
	}
	c.full[3] = true // node 3 receives every bucket
	for _, w := range o.describeJob(&top, top.Job).WaitReasons {
		if strings.Contains(w, "12 buckets to be copied") {
			t.Errorf("rejected buckets are reported as being copied: %q", w)
		}
	}
	c.full[1] = true // node 1 receives nothing
	if full := FullReceivers(&top.Placement, c.IsFull); !slices.Equal(full, []kv.NodeID{3}) {
		t.Errorf("got full receivers %v, want node 3", full)
	}
}

// An automatic job reports its auto-cancel timeout, and after cancellation the unreachable node.
func TestAutomaticJobReportsCancelTimeout(t *testing.T) {
	c := fakeNodes{reachable: map[kv.NodeID]bool{1: true}, full: map[kv.NodeID]bool{}, peers: map[kv.NodeID]string{2: "10.0.0.2:11011"}}
	o := New(Config{Nodes: c, Now: func() int64 { return 1 }})
	top := topology.New(1, 16, 2, 1, 2, topology.Node{ID: 1, Weight: 1})
	apply := newApplier(t, &top)
	apply(top.Join(topology.Node{ID: 2, Weight: 1}))
	apply(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1))
	checkNote := func(want bool) {
		t.Helper()
		text := strings.Join(o.describeJob(&top, top.Job).WaitReasons, "\n")
		if !strings.Contains(text, "unreachable replicas of 16 buckets: 0000000000000002 (10.0.0.2:11011)") && !top.Job.Paused {
			t.Error(text)
		}
		if got := strings.Contains(text, "; the job is cancelled automatically if a receiving node is unreachable for 5m0s"); got != want {
			t.Error(text)
		}
	}
	checkNote(false)
	top.Job.Auto = true
	checkNote(true)
	c.reachable[2] = true
	if text := strings.Join(o.describeJob(&top, top.Job).WaitReasons, "\n"); strings.Contains(text, "automatically") {
		t.Error(text)
	}
	c.reachable[2] = false
	apply(top.AbandonJob([]kv.NodeID{2}))
	if j := o.describeJob(&top, top.Job); !slices.Equal(j.UnresponsiveNodes, []string{"0000000000000002 (10.0.0.2:11011)"}) {
		t.Errorf("%+v", j)
	}
}
