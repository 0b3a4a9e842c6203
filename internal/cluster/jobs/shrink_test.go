package jobs

import (
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestShrinkingJobReportsProgressInBuckets(t *testing.T) {
	now := int64(1_000_000)
	c := fakeNodes{reachable: map[kv.NodeID]bool{1: true, 2: true, 3: true}, full: map[kv.NodeID]bool{3: true}}
	o := New(Config{Nodes: c, Now: func() int64 { return now }})
	top := topology.New(1, 16, 3, 1, 3, topology.Node{ID: 1, Weight: 1})
	apply := newApplier(t, &top)
	apply(top.Join(topology.Node{ID: 2, Weight: 1}))
	apply(top.Join(topology.Node{ID: 3, Weight: 1}))
	apply(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2, 3}}, nil, now))
	for b := range top.ReplicaSets {
		s := &top.ReplicaSets[b]
		*s = topology.ReplicaSet{Epoch: top.Epoch, Replicas: append(s.Joining, s.Queued...)}
	}
	next, ok := top.AdvanceJob(nil, now)
	if !ok || next.Job != nil {
		t.Fatalf("%+v", next.Job)
	}
	apply(next, nil)
	apply(top.StartJob(topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{3}}, nil, now))
	apply(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	o.RecordProgress(&top)
	j := o.describeJob(&top, top.Job)
	if reasons := strings.Join(j.WaitReasons, "\n"); j.Progress != 0 || j.SecondsLeft != 0 || j.Planned.Buckets != 16 || j.Planned.Replicas != 0 || reasons != "16 buckets to be repaired before their extra replicas are dropped" {
		t.Errorf("%+v", j)
	}
	now += 1000
	apply(top.AdvanceMigrations([]kv.Bucket{0, 1, 2, 3}, nil, 16, nil), nil)
	if j = o.describeJob(&top, top.Job); j.Progress != 0.25 || j.SecondsLeft != 3 || !strings.HasPrefix(j.WaitReasons[0], "12 buckets to be repaired") {
		t.Errorf("%+v", j)
	}
	top.Job.Planned, top.Job.Migrated = topology.MigrationSize{}, topology.MigrationSize{}
	if j = o.describeJob(&top, top.Job); j.Progress != 1 {
		t.Errorf("job without migrations: %+v", j)
	}
	top.Job.HasDeferred = true
	if j = o.describeJob(&top, top.Job); j.Progress != 0 {
		t.Errorf("job with only deferred buckets: %+v", j)
	}
}
