package replica_test

import (
	"errors"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

func (h *harness) applyTopology(t *testing.T, next topology.Topology, err error) {
	t.Helper()
	if err == nil {
		err = next.Seal()
	}
	if err != nil {
		t.Fatal(err)
	}
	h.top.Store(&next)
}

// A replica rejects writes during a mode change, and delayed writes in the old mode afterwards. A
// leftover record replaces nothing, and a sweep removes it.
func TestReplicaEnforcesConsistencyMode(t *testing.T) {
	h, dot := open(t), uint64(100)
	strong := func() *replica.Call {
		dot++
		return h.accept(t, "cart:1", "strong", ballot(dot), 0)
	}
	writable := func() *replica.Call {
		dot++
		c := h.call("cart:1")
		c.Causal = &replica.CausalArgs{Mutate: func(stored causal.Record) (causal.Record, bool) {
			op := kv.Op{Kind: kv.Set, Key: c.Key, Value: []byte("writable")}
			env := causal.Env{Now: 1, MaxValueLen: 1 << 20, Epoch: c.Epoch, Dot: ballot(dot)}
			out, _ := env.Apply(stored, &op, nil)
			return out.Record, true
		}}
		if !h.Update(c) {
			t.Fatal("the call did not complete synchronously")
		}
		return c
	}
	replay := func(c *replica.Call) *replica.Call {
		old := h.call("cart:1")
		if c.Causal != nil {
			old.Causal = &replica.CausalArgs{Record: c.Causal.Record, Reason: causal.MergeRepair}
		} else {
			old.Ballot, old.Item, old.RecordEpoch = c.Ballot, c.Item, c.Epoch
		}
		if !h.Install(old) {
			t.Fatal("the call did not complete synchronously")
		}
		return old
	}
	finishModeChange := func() {
		t.Helper()
		for _, c := range []*replica.Call{strong(), writable()} {
			if c.Status != replica.Failed || !errors.Is(c.Err, replica.ErrModeChanging) {
				t.Errorf("during the mode change: %v, %v", c.Status, c.Err)
			}
		}
		if c := h.accept(t, "stock:1", "x", ballot(dot), 0); c.Status != replica.OK {
			t.Errorf("another key: %v, %v", c.Status, c.Err)
		}
		next, err := h.top.Load().CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: h.top.Load().Epoch}})
		h.applyTopology(t, next, err)
	}
	var expired []string
	sweeper := h.sweeper(1, false, &expired)
	checkMode := func(good, bad func() *replica.Call, old *replica.Call) {
		t.Helper()
		h.sweepAll(t, sweeper)
		if f := h.read(t, "cart:1").Found; f.Record.Ballot != 0 {
			t.Errorf("left over: %+v", f.Record)
		}
		if c := bad(); c.Status != replica.Failed {
			t.Errorf("write in the wrong mode: got %v, want Failed", c.Status)
		}
		if c := good(); c.Status != replica.OK {
			t.Errorf("%v, %v", c.Status, c.Err)
		}
		current := h.read(t, "cart:1").Found.Record.Ballot
		if c := replay(old); c.Status != replica.OK || h.read(t, "cart:1").Found.Record.Ballot != current {
			t.Errorf("installing a leftover record: %v, %v", c.Status, c.Err)
		}
	}
	before := strong()
	next, err := h.top.Load().UpdateNamespace([]byte("cart:"), topology.NamespaceUpdate{R: 1, W: 1}, 1)
	h.applyTopology(t, next, err)
	finishModeChange()
	checkMode(writable, strong, before)
	before = writable()
	next, err = h.top.Load().RemoveNamespace([]byte("cart:"), 1)
	h.applyTopology(t, next, err)
	finishModeChange()
	checkMode(strong, writable, before)
}
