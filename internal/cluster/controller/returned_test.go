package controller

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A node that returns at any stage of its replacement keeps its buckets and gets the others back.
func TestReturnedNodeCancelsItsReplacement(t *testing.T) {
	detach := topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{4}}
	replace := topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{4, 6}}
	for _, test := range []struct {
		name     string
		c        topology.Change
		switched int
		then     topology.ChangeKind
	}{
		{"detach, nothing moved", detach, 0, ""},
		{"detach, half done", detach, 4, topology.KindRebalance},
		{"replace, nothing moved", replace, 0, topology.KindAttach},
		{"replace, half done", replace, 4, topology.KindRebalance},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				waiting := len(test.c.Nodes) - 1
				h := newHarness(t, 5, waiting)
				h.killNode(4)
				h.expectChange(test.c.Kind, test.c.Nodes...)
				h.startJob(test.c, test.switched)
				if h.cancelReplacement(t.Context(), &h.top) {
					t.Fatal("the job was cancelled while the node is dead")
				}
				h.reviveNode(4)
				h.reconcile(t.Context(), &h.top)
				j := h.top.Job
				if j == nil || j.Outcome != topology.JobCancelled || j.ReturnedNode != 4 {
					t.Fatalf("the job was not cancelled: %+v", j)
				}
				h.finishCancelledJob()
				if m, _ := h.top.Node(4); m.State != topology.Attached {
					t.Errorf("%+v", m)
				}
				c, _, ok := h.planRereplication(t.Context(), &h.top)
				if !ok {
					c, _ = h.firstPlannedChange(time.Minute)
				}
				if c.Kind != test.then {
					t.Errorf("got next change %+v, want %q", c, test.then)
				}
			})
		})
	}
}

// A return counts even if only another node sees it. An operator's job is never cancelled.
func TestReturnDetection(t *testing.T) {
	for _, test := range []struct {
		name  string
		setup func(h *harness)
		want  bool
	}{
		{"seen by another node", func(h *harness) { h.nodes.loads[2].Unreachable = nil }, true},
		{"seen by no node", func(*harness) {}, false},
		{"still starting", func(h *harness) { h.nodes.starting = 4; h.cfg.Nodes = h.nodes; h.reviveNode(4) }, false},
		{"paused job", func(h *harness) { h.top.Job.Paused = true; h.reviveNode(4) }, true},
		{"operator's job", func(h *harness) { h.top.Job.Auto = false; h.reviveNode(4) }, false},
		{"job already cancelled", func(h *harness) { h.top.Job.Outcome = topology.JobCancelled; h.reviveNode(4) }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t, 5, 0)
				h.killNode(4)
				h.startJob(topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{4}}, 0)
				test.setup(h)
				if got := h.cancelReplacement(t.Context(), &h.top); got != test.want {
					t.Errorf("got cancelled = %v", got)
				}
			})
		})
	}
}

func TestReturnChecksAreRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 5, 0)
		h.killNode(4)
		h.startJob(topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{4}}, 0)
		var checks []time.Duration
		start := time.Now()
		for before := h.lastReturnCheck; time.Since(start) < 3*returnCheckInterval; time.Sleep(minPollInterval) {
			h.cancelReplacement(t.Context(), &h.top)
			if h.lastReturnCheck != before {
				before = h.lastReturnCheck
				checks = append(checks, time.Since(start))
			}
		}
		if !slices.Equal(checks, []time.Duration{0, returnCheckInterval, 2 * returnCheckInterval}) {
			t.Errorf("checked after %v", checks)
		}
	})
}
