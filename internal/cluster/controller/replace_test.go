package controller

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// watcher is the steward of node 1 among others, each of which holds a thousand bytes
// and reaches all that are alive.
type watcher struct {
	*Controller
	t   *testing.T
	c   company
	top topology.Topology
}

func watching(t *testing.T, attached, recognised int) *watcher {
	t.Helper()
	w := &watcher{t: t, c: company{self: 1, alive: map[unkai.NodeID]bool{}, says: map[unkai.NodeID]*topology.NodeLoad{}}}
	w.top = topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	var ids []unkai.NodeID
	for i := 2; i <= attached+recognised; i++ {
		id := unkai.NodeID(i)
		next, err := w.top.Join(topology.Node{ID: id, Weight: 1})
		if err != nil {
			t.Fatal(err)
		}
		w.top = next
		if i <= attached {
			ids = append(ids, id)
		}
	}
	next, err := w.top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: ids}, nil, 1)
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
	w.top = next
	if w.top, err = next.SetAutoReplace(5000); err != nil {
		t.Fatal(err)
	}
	for _, m := range w.top.Nodes {
		w.c.alive[m.ID], w.c.says[m.ID] = true, &topology.NodeLoad{Node: m.ID, Alive: true, Bytes: 1000, Used: 1000, Limit: 100_000}
	}
	w.Controller = New(Config{Self: 1, Nodes: w.c, Managers: alone{&w.top}, Log: slog.New(slog.DiscardHandler), Now: func() int64 { return time.Now().UnixMilli() }})
	return w
}

// dies has a node be silent for all.
func (w *watcher) dies(id unkai.NodeID) {
	w.c.alive[id] = false
	for _, l := range w.c.says {
		l.Unreachable = append(l.Unreachable, id)
	}
}

// first is the first change of its own in so much time: the topology stays as it is.
func (w *watcher) first(d time.Duration) (c topology.Change, after time.Duration) {
	w.t.Helper()
	if err := w.top.Seal(); err != nil {
		w.t.Fatal(err)
	}
	for began := time.Now(); time.Since(began) < d; time.Sleep(lookEvery) {
		w.watch(&w.top)
		for _, next := range []func() (topology.Change, []topology.NodeLoad, bool){
			func() (topology.Change, []topology.NodeLoad, bool) { return w.attachment(w.t.Context(), &w.top) },
			func() (topology.Change, []topology.NodeLoad, bool) { return w.replacement(w.t.Context(), &w.top) },
		} {
			if c, _, ok := next(); ok {
				return c, time.Since(began)
			}
		}
	}
	return topology.Change{}, d
}

func (w *watcher) refuses(why string) {
	w.t.Helper()
	if c, after := w.first(time.Minute); c.Kind != "" {
		w.t.Errorf("after %v it is %+v", after, c)
	}
	if said := w.refused + w.waiting; !strings.Contains(said, why) {
		w.t.Errorf("it says %q, want %q", said, why)
	}
}

func (w *watcher) does(kind topology.ChangeKind, nodes ...unkai.NodeID) time.Duration {
	w.t.Helper()
	c, after := w.first(time.Minute)
	if c.Kind != kind || !slices.Equal(c.Nodes, nodes) {
		w.t.Errorf("after %v it is %+v, want to %s %v; it says %q, %q", after, c, kind, nodes, w.refused, w.waiting)
	}
	return after
}

// What the steward does about a dead node when nobody asks for it, and when it does nothing.
func TestReplacements(t *testing.T) {
	for _, test := range []struct {
		name              string
		attached, waiting int
		is                func(w *watcher)
	}{
		{"to all that are left", 4, 0, func(w *watcher) {
			w.dies(4)
			if after := w.does(topology.KindDetach, 4); after < 5*time.Second {
				w.t.Errorf("after %v", after)
			}
		}},
		{"never, where that is not wanted", 4, 0, func(w *watcher) {
			w.dies(4)
			w.top.AutoReplaceAfter = 0
			w.refuses("")
		}},
		{"no room among those who are left", 4, 0, func(w *watcher) {
			w.dies(4)
			w.c.says[3].Limit = 1001
			w.refuses("node 0000000000000003 has too little free space")
		}},
		{"somebody reaches it", 4, 0, func(w *watcher) {
			w.dies(4)
			w.c.says[2].Unreachable = nil
			w.refuses("node 0000000000000002 can still reach it")
		}},
		{"another is silent", 5, 0, func(w *watcher) {
			w.dies(4)
			w.c.says[2] = nil
			w.refuses("node 0000000000000002 is also unreachable")
		}},
		{"two are dead", 5, 0, func(w *watcher) {
			w.dies(4)
			w.dies(5)
			w.refuses("2 nodes are down")
		}},
		{"too few are left", 3, 0, func(w *watcher) {
			w.dies(3)
			w.refuses("too few for 3 replicas")
		}},
		{"the only one of its zone", 4, 0, func(w *watcher) {
			w.top.Nodes[0].Zone, w.top.Nodes[1].Zone, w.top.Nodes[2].Zone, w.top.Nodes[3].Zone = "a", "a", "a", "b"
			w.dies(4)
			w.refuses("would keep 3 replicas in 1 zone, fewer than the 2 that --w requires")
		}},
		{"by a spare, of exactly N", 3, 1, func(w *watcher) {
			w.dies(3)
			w.does(topology.KindReplace, 3, 4)
		}},
		{"by a spare, though others are left", 4, 1, func(w *watcher) {
			w.dies(4)
			w.does(topology.KindReplace, 4, 5)
		}},
		{"by the spare in its zone", 3, 2, func(w *watcher) {
			w.top.Nodes[2].Zone, w.top.Nodes[4].Zone = "z", "z"
			w.dies(3)
			w.does(topology.KindReplace, 3, 5)
		}},
		{"by the spare that has room", 3, 2, func(w *watcher) {
			w.dies(3)
			w.c.says[4].Limit = 1001
			w.does(topology.KindReplace, 3, 5)
		}},
		{"the spare has too little free space", 3, 1, func(w *watcher) {
			w.dies(3)
			w.c.says[4].Limit = 1001
			w.refuses("node 0000000000000004 cannot replace it: node 0000000000000004 has too little free space")
		}},
		{"the spare is full", 3, 1, func(w *watcher) {
			w.dies(3)
			w.c.says[4].Limit, w.c.says[4].Full = 0, true
			w.refuses("node 0000000000000004 cannot replace it: node 0000000000000004 has too little free space")
		}},
		{"the spare has no room, others have", 4, 1, func(w *watcher) {
			w.dies(4)
			w.c.says[5].Limit = 1001
			w.does(topology.KindDetach, 4)
		}},
		{"somebody reaches it, with a spare", 3, 1, func(w *watcher) {
			w.dies(3)
			w.c.says[4].Unreachable = nil
			w.refuses("node 0000000000000004 can still reach it")
		}},
		{"the spare waits for an operator", 3, 1, func(w *watcher) {
			w.top.Nodes[3].ManualAttach = true
			w.dies(3)
			w.refuses("too few for 3 replicas of each key; node 0000000000000004 is empty but has --attach manual; run 'unkai replace 0000000000000003 0000000000000004'")
		}},
		{"others have taken the place of one that may have changes of its own", 5, 0, func(w *watcher) {
			w.top.RaisedLevel = topology.MaxFeatureLevel
			w.top.Namespaces = []topology.Namespace{{Prefix: []byte("cart:"), R: 1, W: 1}}
			next, err := w.top.StartJob(topology.Change{Kind: topology.KindDetach, Nodes: []unkai.NodeID{5}}, nil, 1, 5)
			if err != nil {
				w.t.Fatal(err)
			}
			for b := range next.ReplicaSets {
				if s := &next.ReplicaSets[b]; len(s.Joining)+len(s.Queued) > 0 {
					*s = topology.ReplicaSet{Epoch: next.Epoch, Replicas: slices.Concat(s.Joining, s.Queued)}
				}
			}
			w.top, _ = next.AdvanceJob(nil, 1, 5)
			w.dies(5)
			w.dies(4)
			w.does(topology.KindDetach, 4)
		}},
		{"the spare is away", 3, 1, func(w *watcher) {
			w.dies(3)
			w.dies(4)
			w.refuses("node 0000000000000004, which is empty, is also unreachable; restart it or run 'unkai detach'")
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test.is(watching(t, test.attached, test.waiting)) })
		})
	}
}

// Nodes that join soon after each other are attached by one change.
func TestSeveralJoinsAreOneChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watching(t, 3, 2)
		w.c.alive[5] = false
		if c, _ := w.first(1500 * time.Millisecond); c.Kind != "" {
			t.Fatalf("one alone: %+v", c)
		}
		w.c.alive[5] = true
		if after := w.does(topology.KindAttach, 4, 5); after != attachAfter {
			t.Errorf("%v after the second", after)
		}
	})
}

// Many that have joined wait longer for the next one.
func TestHundredsOfJoinsAreOneChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watching(t, 3, 100)
		w.c.alive[103] = false
		if c, _ := w.first(3 * time.Second); c.Kind != "" {
			t.Fatalf("without the last one: %+v", c)
		}
		w.c.alive[103] = true
		if c, after := w.first(time.Minute); c.Kind != topology.KindAttach || len(c.Nodes) != 100 || after != 100*attachEach {
			t.Errorf("%v after the last one %+v", after, c)
		}
	})
}

// Nodes are not attached by themselves when there is no room, or another is away.
func TestAttachmentsThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watching(t, 3, 1)
		w.c.says[4].Limit = 1001
		w.refuses("node 0000000000000004 has too little free space")
		w.c.says[4].Limit, w.c.says[4].Full = 0, true
		w.refuses("node 0000000000000004 has too little free space")
		w.c.says[4].Limit, w.c.says[4].Full = 100_000, false
		w.top.AutoReplaceAfter = 0
		w.dies(2)
		w.refuses("node 0000000000000002 is unreachable")
		w.c.alive[2] = true
		w.does(topology.KindAttach, 4)
		if w.waiting != "" {
			t.Errorf("it says %q still", w.waiting)
		}
	})
}

// A cluster that was told to replace dead nodes after a time which a restart may take waits
// for longer, and is told so once.
func TestAShortPatienceIsRaised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watching(t, 4, 0)
		w.cfg.MinAutoReplace = 30 * time.Second
		w.dies(4)
		for range 2 {
			w.watch(&w.top)
			w.step(t.Context(), &w.top)
			time.Sleep(lookEvery)
		}
		if w.top.AutoReplaceAfter != 30_000 {
			t.Fatalf("after %d ms", w.top.AutoReplaceAfter)
		}
		if after := w.does(topology.KindDetach, 4); after < 29*time.Second {
			t.Errorf("replaced after %v", after)
		}
		epoch := w.top.Epoch
		for _, after := range []int64{0, 30_000, 60_000} {
			w.top.AutoReplaceAfter = after
			if w.raiseReplaceAfter(t.Context(), &w.top); w.top.Epoch != epoch || w.top.AutoReplaceAfter != after {
				t.Errorf("%d ms become %d", after, w.top.AutoReplaceAfter)
			}
		}
	})
}
