package controller

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// harness runs node 1's controller in a fake cluster. Each node holds 1,000 bytes and reaches all
// live nodes.
type harness struct {
	*Controller
	t     *testing.T
	nodes fakeNodes
	top   topology.Topology
}

func newHarness(t *testing.T, attached, recognised int) *harness {
	t.Helper()
	h := &harness{t: t, nodes: fakeNodes{self: 1, alive: map[kv.NodeID]bool{}, loads: map[kv.NodeID]*topology.NodeLoad{}}}
	h.top = topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	var ids []kv.NodeID
	for i := 2; i <= attached+recognised; i++ {
		id := kv.NodeID(i)
		next, err := h.top.Join(topology.Node{ID: id, Weight: 1})
		if err != nil {
			t.Fatal(err)
		}
		h.top = next
		if i <= attached {
			ids = append(ids, id)
		}
	}
	next, err := h.top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: ids}, nil, 1)
	if err != nil {
		t.Fatal(err)
	}
	for b := range next.ReplicaSets {
		s := &next.ReplicaSets[b]
		*s = topology.ReplicaSet{Epoch: next.Epoch, Replicas: slices.Concat(s.Joining, s.Queued)}
	}
	var ok bool
	if next, ok = next.AdvanceJob(nil, 1); !ok || next.Job != nil {
		t.Fatalf("%+v", next.Job)
	}
	h.top = next
	if h.top, err = next.SetAutoReplace(5000); err != nil {
		t.Fatal(err)
	}
	for _, m := range h.top.Nodes {
		h.nodes.alive[m.ID], h.nodes.loads[m.ID] = true, &topology.NodeLoad{Node: m.ID, Alive: true, Bytes: 1000, Used: 1000, Limit: 100_000}
	}
	h.Controller = New(Config{Self: 1, Nodes: h.nodes, Managers: fakeManagers{&h.top}, Log: slog.New(slog.DiscardHandler), Now: func() int64 { return time.Now().UnixMilli() }})
	return h
}

// killNode makes a node unreachable for all.
func (h *harness) killNode(id kv.NodeID) {
	h.nodes.alive[id] = false
	for _, l := range h.nodes.loads {
		l.Unreachable = append(l.Unreachable, id)
	}
}

// firstPlannedChange polls for up to d and returns the first planned change without applying it.
func (h *harness) firstPlannedChange(d time.Duration) (c topology.Change, after time.Duration) {
	h.t.Helper()
	if err := h.top.Seal(); err != nil {
		h.t.Fatal(err)
	}
	for start := time.Now(); time.Since(start) < d; time.Sleep(pollInterval) {
		h.trackLiveness(&h.top)
		for _, next := range []func() (topology.Change, []topology.NodeLoad, bool){
			func() (topology.Change, []topology.NodeLoad, bool) { return h.planAttach(h.t.Context(), &h.top) },
			func() (topology.Change, []topology.NodeLoad, bool) { return h.planReplacement(h.t.Context(), &h.top) },
		} {
			if c, _, ok := next(); ok {
				return c, time.Since(start)
			}
		}
	}
	return topology.Change{}, d
}

func (h *harness) expectBlocked(wantReason string) {
	h.t.Helper()
	if c, after := h.firstPlannedChange(time.Minute); c.Kind != "" {
		h.t.Errorf("after %v got unexpected change %+v", after, c)
	}
	if reason := h.replaceBlocked + h.attachBlocked; !strings.Contains(reason, wantReason) {
		h.t.Errorf("got reason %q, want %q", reason, wantReason)
	}
}

func (h *harness) expectChange(kind topology.ChangeKind, nodes ...kv.NodeID) time.Duration {
	h.t.Helper()
	c, after := h.firstPlannedChange(time.Minute)
	if c.Kind != kind || !slices.Equal(c.Nodes, nodes) {
		h.t.Errorf("after %v got %+v, want to %s %v; blocked by %q, %q", after, c, kind, nodes, h.replaceBlocked, h.attachBlocked)
	}
	return after
}

func TestAutoReplace(t *testing.T) {
	for _, test := range []struct {
		name              string
		attached, waiting int
		run               func(h *harness)
	}{
		{"detach to the remaining nodes", 4, 0, func(h *harness) {
			h.killNode(4)
			if after := h.expectChange(topology.KindDetach, 4); after < 5*time.Second {
				h.t.Errorf("after %v", after)
			}
		}},
		{"auto-replace is off", 4, 0, func(h *harness) {
			h.killNode(4)
			h.top.AutoReplaceAfter = 0
			h.expectBlocked("")
		}},
		{"a remaining node has too little free space", 4, 0, func(h *harness) {
			h.killNode(4)
			h.nodes.loads[3].Limit = 1001
			h.expectBlocked("node 0000000000000003 has too little free space")
		}},
		{"another node reaches it", 4, 0, func(h *harness) {
			h.killNode(4)
			h.nodes.loads[2].Unreachable = nil
			h.expectBlocked("node 0000000000000002 can still reach it")
		}},
		{"another node is unresponsive", 5, 0, func(h *harness) {
			h.killNode(4)
			h.nodes.loads[2] = nil
			h.expectBlocked("node 0000000000000002 is also unreachable")
		}},
		{"two are dead", 5, 0, func(h *harness) {
			h.killNode(4)
			h.killNode(5)
			h.expectBlocked("2 nodes are down")
		}},
		{"too few are left", 3, 0, func(h *harness) {
			h.killNode(3)
			h.expectBlocked("too few for 3 replicas")
		}},
		{"the only one of its zone", 4, 0, func(h *harness) {
			h.top.Nodes[0].Zone, h.top.Nodes[1].Zone, h.top.Nodes[2].Zone, h.top.Nodes[3].Zone = "a", "a", "a", "b"
			h.killNode(4)
			h.expectBlocked("would keep 3 replicas in 1 zone, fewer than the 2 that the write quorum requires")
		}},
		{"by a spare, of exactly N", 3, 1, func(h *harness) {
			h.killNode(3)
			h.expectChange(topology.KindReplace, 3, 4)
		}},
		{"by a spare, though others are left", 4, 1, func(h *harness) {
			h.killNode(4)
			h.expectChange(topology.KindReplace, 4, 5)
		}},
		{"by the spare in its zone", 3, 2, func(h *harness) {
			h.top.Nodes[2].Zone, h.top.Nodes[4].Zone = "z", "z"
			h.killNode(3)
			h.expectChange(topology.KindReplace, 3, 5)
		}},
		{"by the spare that has room", 3, 2, func(h *harness) {
			h.killNode(3)
			h.nodes.loads[4].Limit = 1001
			h.expectChange(topology.KindReplace, 3, 5)
		}},
		{"the spare has too little free space", 3, 1, func(h *harness) {
			h.killNode(3)
			h.nodes.loads[4].Limit = 1001
			h.expectBlocked("node 0000000000000004 cannot replace it: node 0000000000000004 has too little free space")
		}},
		{"the spare is full", 3, 1, func(h *harness) {
			h.killNode(3)
			h.nodes.loads[4].Limit, h.nodes.loads[4].Full = 0, true
			h.expectBlocked("node 0000000000000004 cannot replace it: node 0000000000000004 has too little free space")
		}},
		{"the spare has no room, others have", 4, 1, func(h *harness) {
			h.killNode(4)
			h.nodes.loads[5].Limit = 1001
			h.expectChange(topology.KindDetach, 4)
		}},
		{"another node reaches it, with a spare", 3, 1, func(h *harness) {
			h.killNode(3)
			h.nodes.loads[4].Unreachable = nil
			h.expectBlocked("node 0000000000000004 can still reach it")
		}},
		{"the spare waits for an operator", 3, 1, func(h *harness) {
			h.top.Nodes[3].ManualAttach = true
			h.killNode(3)
			h.expectBlocked("too few for 3 replicas of each key; node 0000000000000004 is empty but has --attach manual; run 'unkai replace 0000000000000003 0000000000000004'")
		}},
		{"a drained node with a pending handoff is also down", 5, 0, func(h *harness) {
			h.top.Namespaces = []topology.Namespace{{Prefix: []byte("cart:"), R: 1, W: 1}}
			next, err := h.top.StartJob(topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{5}}, nil, 1, 5)
			if err != nil {
				h.t.Fatal(err)
			}
			for b := range next.ReplicaSets {
				if s := &next.ReplicaSets[b]; len(s.Joining)+len(s.Queued) > 0 {
					*s = topology.ReplicaSet{Epoch: next.Epoch, Replicas: slices.Concat(s.Joining, s.Queued)}
				}
			}
			h.top, _ = next.AdvanceJob(nil, 1, 5)
			h.killNode(5)
			h.killNode(4)
			h.expectChange(topology.KindDetach, 4)
		}},
		{"the spare is unreachable", 3, 1, func(h *harness) {
			h.killNode(3)
			h.killNode(4)
			h.expectBlocked("node 0000000000000004, which is empty, is also unreachable; restart it or run 'unkai detach'")
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test.run(newHarness(t, test.attached, test.waiting)) })
		})
	}
}

func TestSeveralJoinsAreOneChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 2)
		h.nodes.alive[5] = false
		if c, _ := h.firstPlannedChange(1500 * time.Millisecond); c.Kind != "" {
			t.Fatalf("planned before the second node joined: %+v", c)
		}
		h.nodes.alive[5] = true
		if after := h.expectChange(topology.KindAttach, 4, 5); after != minAttachDelay {
			t.Errorf("%v after the second", after)
		}
	})
}

// The attach delay grows with the number of new nodes.
func TestHundredsOfJoinsAreOneChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 100)
		h.nodes.alive[103] = false
		if c, _ := h.firstPlannedChange(3 * time.Second); c.Kind != "" {
			t.Fatalf("without the last one: %+v", c)
		}
		h.nodes.alive[103] = true
		if c, after := h.firstPlannedChange(time.Minute); c.Kind != topology.KindAttach || len(c.Nodes) != 100 || after != 100*attachDelayPerNode {
			t.Errorf("%v after the last one %+v", after, c)
		}
	})
}

func TestAttachWaitsForSpaceAndReachability(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 1)
		h.nodes.loads[4].Limit = 1001
		h.expectBlocked("node 0000000000000004 has too little free space")
		h.nodes.loads[4].Limit, h.nodes.loads[4].Full = 0, true
		h.expectBlocked("node 0000000000000004 has too little free space")
		h.nodes.loads[4].Limit, h.nodes.loads[4].Full = 100_000, false
		h.top.AutoReplaceAfter = 0
		h.killNode(2)
		h.expectBlocked("node 0000000000000002 is unreachable")
		h.nodes.alive[2] = true
		h.expectChange(topology.KindAttach, 4)
		if h.attachBlocked != "" {
			t.Errorf("still blocked by %q", h.attachBlocked)
		}
	})
}

func TestMinimumOverridesShortAutoReplaceDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 0)
		h.cfg.MinAutoReplace = 30 * time.Second
		h.killNode(4)
		for range 2 {
			h.trackLiveness(&h.top)
			h.reconcile(t.Context(), &h.top)
			time.Sleep(pollInterval)
		}
		if after := h.expectChange(topology.KindDetach, 4); after < 29*time.Second {
			t.Errorf("replaced after %v", after)
		}
	})
}
