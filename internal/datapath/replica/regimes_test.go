package replica_test

import (
	"errors"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// becomes has the replica hear of the next topology.
func (h *house) becomes(t *testing.T, next topology.Topology, err error) {
	t.Helper()
	if err == nil {
		err = next.Seal()
	}
	if err != nil {
		t.Fatal(err)
	}
	h.top.Store(&next)
	h.OnTopologyChange(&next)
}

// A replica takes no change of a key whose regime is being changed, and none by the rules of the
// other regime, however late its coordinator is. What is left over from before the change says
// nothing: it takes the place of no record, and a sweep removes it.
func TestReplicaKeepsToTheRegime(t *testing.T) {
	h, dot := open(t), uint64(100)
	strong := func() *replica.Call {
		dot++
		return h.accept(t, "cart:1", "strong", ballot(dot), 0)
	}
	writable := func() *replica.Call {
		dot++
		c := h.call("cart:1")
		c.Causal = &replica.CausalArgs{Mutate: func(held causal.Record) (causal.Record, bool) {
			op := unkai.Op{Kind: unkai.Set, Key: c.Key, Value: []byte("writable")}
			law := causal.Env{Now: 1, MaxValueLen: 1 << 20, Epoch: c.Epoch, Dot: ballot(dot)}
			out, _ := law.Apply(held, &op, nil)
			return out.Record, true
		}}
		if !h.Update(c) {
			t.Fatal("a memory store answers at once")
		}
		return c
	}
	brought := func(c *replica.Call) *replica.Call {
		old := h.call("cart:1")
		if c.Causal != nil {
			old.Causal = &replica.CausalArgs{Record: c.Causal.Record, Reason: replica.MergeRepair}
		} else {
			old.Ballot, old.Item, old.RecordEpoch = c.Ballot, c.Item, c.Epoch
		}
		if !h.Install(old) {
			t.Fatal("a memory store answers at once")
		}
		return old
	}
	change := func() {
		t.Helper()
		for _, c := range []*replica.Call{strong(), writable()} {
			if c.Status != replica.Failed || !errors.Is(c.Err, replica.ErrModeChanging) {
				t.Errorf("while the regime changes: %v, %v", c.Status, c.Err)
			}
		}
		if c := h.accept(t, "stock:1", "x", ballot(dot), 0); c.Status != replica.OK {
			t.Errorf("another key: %v, %v", c.Status, c.Err)
		}
		next, err := h.top.Load().CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: h.top.Load().Epoch}})
		h.becomes(t, next, err)
	}
	var expired []string
	sweeper := h.sweeper(1, false, &expired)
	is := func(good, bad func() *replica.Call, old *replica.Call) {
		t.Helper()
		h.sweepAll(t, sweeper)
		if f := h.read(t, "cart:1").Found; f.Record.Ballot != 0 {
			t.Errorf("left over: %+v", f.Record)
		}
		if c := bad(); c.Status != replica.Failed {
			t.Errorf("by the other regime's rules: %v", c.Status)
		}
		if c := good(); c.Status != replica.OK {
			t.Errorf("%v, %v", c.Status, c.Err)
		}
		now := h.read(t, "cart:1").Found.Record.Ballot
		if c := brought(old); c.Status != replica.OK || h.read(t, "cart:1").Found.Record.Ballot != now {
			t.Errorf("what was left over elsewhere: %v, %v", c.Status, c.Err)
		}
	}
	before := strong()
	next, err := h.top.Load().RaiseFeatureLevel(topology.MaxFeatureLevel)
	h.becomes(t, next, err)
	next, err = h.top.Load().SetNamespace([]byte("cart:"), 1, 1, 1)
	h.becomes(t, next, err)
	change()
	is(writable, strong, before)
	before = writable()
	next, err = h.top.Load().RemoveNamespace([]byte("cart:"), 1)
	h.becomes(t, next, err)
	change()
	is(strong, writable, before)
}
