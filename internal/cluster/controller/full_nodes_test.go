package controller

import (
	"slices"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Attach and re-replication jobs exclude full receivers. No job starts if all receivers are full.
func TestAutomaticJobsSkipFullNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 6, 0)
		next, err := h.top.StartNewIncarnation(6)
		if err != nil {
			t.Fatal(err)
		}
		h.top = next
		h.top.Nodes[1].Weight = 3 // the node now holds less than its target
		for id := kv.NodeID(2); id < 6; id++ {
			h.nodes.loads[id].Full = true
		}
		if p, err := h.top.Plan(attachChange(6), h.nodes.FetchLoads(t.Context(), &h.top)); err != nil || !slices.Equal(p.NoSpace, []kv.NodeID{2}) {
			t.Fatalf("got NoSpace %v, %v", p.NoSpace, err)
		}
		if c, after := h.firstPlannedChange(10e9); c.Kind != topology.KindAttach || !slices.Equal(c.FullNodes, []kv.NodeID{2}) || after != minAttachDelay {
			t.Errorf("after %v got %+v; blocked by %q", after, c, h.attachBlocked)
		}
		h.top.Nodes[5].ManualAttach = true
		if c, _, ok := h.planRereplication(t.Context(), &h.top); ok {
			t.Errorf("planned although all receivers are full: %+v", c)
		}
		for _, id := range []kv.NodeID{3, 4} {
			h.nodes.loads[id].Full = false
		}
		if c, _, ok := h.planRereplication(t.Context(), &h.top); !ok || !slices.Contains(c.FullNodes, 2) {
			t.Errorf("%v: %+v", ok, c)
		}
	})
}
