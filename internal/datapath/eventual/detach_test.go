package eventual_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/nodetest"
)

// Writes that a partitioned node accepted survive its detach. The node stays a member until it has
// returned and handed them off. It then accepts no more writes.
func TestDetachedNodeHandsOffItsWrites(t *testing.T) {
	c := nodetest.New(t, 4, 16)
	top := *c.Topology.Load()
	change := func(next topology.Topology, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		top = next
		c.SetTopology(t, top)
	}
	change(top.RaiseFeatureLevel(topology.MaxFeatureLevel))
	change(top.SetNamespace([]byte("cart:"), 1, 1, 1))
	var none []topology.KeyCount
	for _, id := range top.NodeIDs() {
		none = append(none, topology.KeyCount{Node: id, Epoch: top.Epoch})
	}
	change(top.CommitModeChange(none))
	c.RebuildTrees(t)

	others, alone := c.Nodes[:3], c.Nodes[3]
	setUnreachable := func(alone, others bool) {
		c.Nodes[3].Unreachable.Store(alone)
		for _, n := range c.Nodes[:3] {
			n.Unreachable.Store(others)
		}
	}
	setUnreachable(false, true)
	var b unkai.Batch
	for i := range 100 {
		op := b.Add()
		op.Kind, op.Key, op.Value = unkai.Set, fmt.Appendf(nil, "cart:%d", i), []byte("alone")
	}
	for len(b.Results) < len(b.Ops) {
		alone.Eventual.Do(&b)
	}
	for i := range b.Results {
		if b.Results[i].Status != unkai.OK {
			t.Fatalf("%+v", b.Results[i])
		}
	}

	setUnreachable(true, false)
	change(top.StartJob(topology.Change{Kind: topology.KindDetach, Nodes: []unkai.NodeID{4}}, nil, 1, 4))
	var all []unkai.Bucket
	for b := range unkai.Bucket(top.Buckets) {
		all = append(all, b)
	}
	for _, step := range [][2][]unkai.Bucket{{nil, nil}, {all, nil}, {nil, all}} {
		change(top.AdvanceMigrations(step[0], step[1], top.Buckets, nil), nil)
	}
	next, ok := top.AdvanceJob(nil, 2, 4)
	if !ok || next.Job != nil || len(next.Nodes) != 4 {
		t.Fatalf("job %+v, nodes %+v", next.Job, next.Nodes)
	}
	change(next, nil)

	setUnreachable(false, false)
	for deadline := time.Now().Add(time.Minute); alone.Eventual.HasHints() || len(c.Migrators[3].DroppedBuckets()) < top.Buckets; {
		if time.Now().After(deadline) {
			t.Fatal("the node did not hand off its records")
		}
		c.RunMigrators(t, 20*time.Millisecond)
		alone.Eventual.HandOffHints(t.Context())
	}
	for i := range b.Ops {
		for _, n := range others {
			if got := string(c.StoredRecord(t, n, string(b.Ops[i].Key)).Item.Value); got != "alone" {
				t.Errorf("node %v stores %q for %s", n.ID, got, b.Ops[i].Key)
			}
		}
	}

	// The leader may remove the node now, and the node need not learn of that.
	setUnreachable(false, true)
	b.Results = nil
	for len(b.Results) < len(b.Ops) {
		alone.Eventual.Do(&b)
	}
	if slices.ContainsFunc(b.Results, func(r unkai.Result) bool { return r.Status != unkai.Failed }) {
		t.Error("the drained node has accepted a write")
	}
	if alone.Eventual.HasHints() {
		t.Error("the drained node has new hints")
	}

	// A write that began before the node was drained, or at another node, goes directly to the hint store.
	key := b.Ops[0].Key
	hash := b.Ops[0].Placement.Hash
	bucket := top.Space().Bucket(hash)
	checkRejectsHint := func(state string) {
		done := make(doneChan, 1)
		call := &replica.Call{
			Epoch: c.View().Route(bucket).Epoch, Bucket: bucket, Hash: hash, Key: key, Done: done,
			Causal: &replica.CausalArgs{Record: c.StoredRecord(t, others[0], string(key)), Reason: replica.MergeHandoff},
		}
		if !alone.Eventual.Hints().Merge(call) {
			<-done
		}
		if !errors.Is(call.Err, replica.ErrDrained) || alone.Eventual.HasHints() {
			t.Errorf("the hint store of the %s node returns the status %v and %v, or reports hints", state, call.Status, call.Err)
		}
	}
	checkRejectsHint("drained")
	next, ok = top.RemoveDrained()
	if !ok {
		t.Fatal("the node cannot be removed")
	}
	change(next, nil)
	checkRejectsHint("removed")
}

type doneChan chan struct{}

func (d doneChan) OnCallDone(*replica.Call) { d <- struct{}{} }
