package controller

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// startAndCancelJob starts an automatic job and cancels it as an operator would.
func (h *harness) startAndCancelJob(c topology.Change) {
	h.t.Helper()
	next, err := h.top.StartJob(c, nil, 1)
	if err != nil {
		h.t.Fatal(err)
	}
	next.Job.Auto = true
	if next, err = next.CancelJob(); err != nil {
		h.t.Fatal(err)
	}
	next, ok := next.AdvanceJob(nil, 1)
	if !ok || next.Job != nil {
		h.t.Fatalf("%+v", next.Job)
	}
	h.top = next
}

func TestOperatorCancelRestartsAutoReplaceDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 0)
		h.killNode(4)
		h.expectChange(topology.KindDetach, 4)
		h.startAndCancelJob(topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{4}})
		if after := h.expectChange(topology.KindDetach, 4); after < 5*time.Second {
			t.Errorf("the job restarted after only %v", after)
		}
		if after := h.expectChange(topology.KindDetach, 4); after != 0 {
			t.Errorf("the delay restarted a second time: %v", after)
		}
	})
}

// newUnderReplicatedHarness returns four nodes. Node 4 has lost its data and needs a manual attach.
func newUnderReplicatedHarness(t *testing.T) *harness {
	t.Helper()
	h := newHarness(t, 4, 0)
	next, err := h.top.StartNewIncarnation(4)
	if err != nil {
		t.Fatal(err)
	}
	h.top = next
	h.top.Nodes[3].ManualAttach = true
	return h
}

func TestCancelledRereplicationDoesNotRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newUnderReplicatedHarness(t)
		c, _, ok := h.planRereplication(t.Context(), &h.top)
		if !ok {
			t.Fatal("no re-replication was planned")
		}
		h.startAndCancelJob(c)
		if c, _, ok := h.planRereplication(t.Context(), &h.top); ok || h.top.CountUnderReplicated() == 0 {
			t.Errorf("re-replication restarted: %+v", c)
		}
	})
}

// An unresponsive or full node only postpones re-replication.
func TestRereplicationIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newUnderReplicatedHarness(t)
		load := h.nodes.loads[2]
		h.nodes.loads[2] = nil
		if c, _, ok := h.planRereplication(t.Context(), &h.top); ok {
			t.Errorf("planned although a node is unresponsive: %+v", c)
		}
		h.nodes.loads[2] = load
		load.Full = true
		if c, _, ok := h.planRereplication(t.Context(), &h.top); ok {
			t.Errorf("planned although a node is full: %+v", c)
		}
		load.Full = false
		h.killNode(4) // node 4 neither holds nor receives buckets
		if _, _, ok := h.planRereplication(t.Context(), &h.top); !ok {
			t.Error("re-replication was not retried")
		}
	})
}
