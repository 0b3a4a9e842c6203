package controller

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// A node that is back is neither drained nor replaced by the job that has begun for its
// death, however far that is: it keeps what it holds, and gets the rest again by itself.
func TestANodeThatIsBackKeepsItsPlace(t *testing.T) {
	detach := topology.Change{Kind: topology.KindDetach, Nodes: []unkai.NodeID{4}}
	replace := topology.Change{Kind: topology.KindReplace, Nodes: []unkai.NodeID{4, 6}}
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
				w := watching(t, 5, waiting)
				w.dies(4)
				w.does(test.c.Kind, test.c.Nodes...)
				w.begins(test.c, test.switched)
				if w.cancelReplacement(t.Context(), &w.top) {
					t.Fatal("it is given up while the node is dead")
				}
				w.returns(4)
				w.step(t.Context(), &w.top)
				j := w.top.Job
				if j == nil || j.Outcome != topology.JobCancelled || j.ReturnedNode != 4 {
					t.Fatalf("it goes on: %+v", j)
				}
				w.ends()
				if m, _ := w.top.Node(4); m.State != topology.Attached {
					t.Errorf("%+v", m)
				}
				c, _, ok := w.rereplication(t.Context(), &w.top)
				if !ok {
					c, _ = w.first(time.Minute)
				}
				if c.Kind != test.then {
					t.Errorf("then it is %+v, want %q", c, test.then)
				}
			})
		})
	}
}

// The job is given up as well when only another node reaches the one that is back, and not
// when an operator wants it.
func TestWhoSaysThatANodeIsBack(t *testing.T) {
	for _, test := range []struct {
		name string
		is   func(w *watcher)
		want bool
	}{
		{"another node", func(w *watcher) { w.c.says[2].Unreachable = nil }, true},
		{"nobody", func(*watcher) {}, false},
		{"this one, which sees it start", func(w *watcher) { w.c.opens = 4; w.cfg.Nodes = w.c; w.returns(4) }, false},
		{"this one, of a job that is paused", func(w *watcher) { w.top.Job.Paused = true; w.returns(4) }, true},
		{"this one, of what an operator wants", func(w *watcher) { w.top.Job.Auto = false; w.returns(4) }, false},
		{"this one, of what is cancelled", func(w *watcher) { w.top.Job.Outcome = topology.JobCancelled; w.returns(4) }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := watching(t, 5, 0)
				w.dies(4)
				w.begins(topology.Change{Kind: topology.KindDetach, Nodes: []unkai.NodeID{4}}, 0)
				test.is(w)
				if got := w.cancelReplacement(t.Context(), &w.top); got != test.want {
					t.Errorf("given up: %v", got)
				}
			})
		})
	}
}

// Others answer rarely whether they reach a dead node, not at each look.
func TestOthersAreAskedNowAndThen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watching(t, 5, 0)
		w.dies(4)
		w.begins(topology.Change{Kind: topology.KindDetach, Nodes: []unkai.NodeID{4}}, 0)
		var asked []time.Duration
		began := time.Now()
		for before := w.sought; time.Since(began) < 3*seekEvery; time.Sleep(lookSoon) {
			w.cancelReplacement(t.Context(), &w.top)
			if w.sought != before {
				before = w.sought
				asked = append(asked, time.Since(began))
			}
		}
		if !slices.Equal(asked, []time.Duration{0, seekEvery, 2 * seekEvery}) {
			t.Errorf("asked after %v", asked)
		}
	})
}
