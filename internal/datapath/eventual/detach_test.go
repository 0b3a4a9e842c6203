package eventual_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
)

// Writes that a partitioned node accepted survive its detach. The node stays a member until it has
// returned and handed them off. It then accepts no more writes.
func TestDetachedNodeHandsOffItsWrites(t *testing.T) {
	c := newCartCluster(t, 4)
	others, alone := c.Nodes[:3], c.Nodes[3]
	keys := cartKeys("", 100)
	c.reachOnly(alone)
	c.mustRun(alone, kv.Set, keys)
	c.reachOnly(others...)
	c.retire(alone.ID)

	c.reachOnly(c.Nodes...)
	for deadline := time.Now().Add(time.Minute); alone.Eventual.HasUnsentWrites(); {
		if time.Now().After(deadline) {
			t.Fatal("the node did not hand off its records")
		}
		c.RunMigrators(t, 20*time.Millisecond)
		alone.Eventual.HandOffHints(t.Context())
	}
	for _, n := range others {
		if got := c.countValues(n, keys); got != len(keys) {
			t.Errorf("node %v has %d of %d writes", n.ID, got, len(keys))
		}
	}

	// The leader may remove the node now, and the node need not learn of that.
	c.reachOnly(alone)
	b := c.run(alone, kv.Set, keys)
	if slices.ContainsFunc(b.Results, func(r kv.Result) bool { return r.Status != kv.Failed }) {
		t.Error("the drained node has accepted a write")
	}
	if alone.Eventual.HasUnsentWrites() {
		t.Error("the drained node has new hints")
	}

	// A write that began before the node was drained, or at another node, goes directly to the hint store.
	key := b.Ops[0].Key
	hash := b.Ops[0].Placement.Hash
	bucket := c.top().Space().Bucket(hash)
	checkRejectsHint := func(state string) {
		done := make(doneChan, 1)
		call := &replica.Call{
			Epoch: c.View().Route(bucket).Epoch, Bucket: bucket, Hash: hash, Key: key, Done: done,
			Causal: &replica.CausalArgs{Record: c.StoredRecord(t, others[0], string(key)), Reason: causal.MergeHandoff},
		}
		if !alone.Eventual.Hints().Merge(call) {
			<-done
		}
		if !errors.Is(call.Err, replica.ErrDrained) || alone.Eventual.HasUnsentWrites() {
			t.Errorf("the hint store of the %s node returns the status %v and %v, or reports hints", state, call.Status, call.Err)
		}
	}
	checkRejectsHint("drained")
	next, ok := c.top().RemoveDrained()
	if !ok {
		t.Fatal("the node cannot be removed")
	}
	c.change(next, nil)
	checkRejectsHint("removed")
}

type doneChan chan struct{}

func (d doneChan) OnCallDone(*replica.Call) { d <- struct{}{} }
