package controller

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// foreseen is what the steward says of a node after so much time.
func (w *watcher) foreseen(id unkai.NodeID, d time.Duration) string {
	w.t.Helper()
	w.first(d)
	for _, p := range w.forecast(&w.top) {
		if p.Node == id.String() {
			return p.Describe()
		}
	}
	return ""
}

// What becomes of a node by itself is said beforehand, and why nothing does.
func TestForesight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watching(t, 3, 2)
		w.top.Nodes[4].ManualAttach = true
		says := func(id unkai.NodeID, d time.Duration, want string) {
			t.Helper()
			if got := w.foreseen(id, d); got != want {
				t.Errorf("node %v is %q, want %q", id, got, want)
			}
		}
		says(4, time.Second, "will be attached automatically in 1s")
		says(1, 0, "")
		says(5, 0, "")
		w.c.says[4].Limit = 1001
		says(4, 2*time.Second, "cannot be attached automatically: node 0000000000000004 has too little free space for the data it would receive")
		w.top.Job = &topology.Job{ID: 7, Change: topology.Change{Kind: topology.KindWeigh}}
		if got := w.forecast(&w.top)[0].BlockedReason; got != "job 7 (weigh) must end first" {
			t.Error(got)
		}
		w.top.Job = nil
		w.dies(3)
		says(3, time.Second, "will be replaced automatically in 4s") // it has no room
		w.c.says[4].Limit = 100_000
		w.chosen.at = time.Now().Add(-chooseEvery)
		says(3, time.Second, "will be replaced by node 0000000000000004 automatically in 3s")
		says(4, 0, "cannot be attached automatically: it is reserved to replace node 0000000000000003")
		w.c.says[4].Limit = 1001
		says(3, time.Minute, "cannot be replaced automatically: node 0000000000000004 cannot replace it: node 0000000000000004 has too little free space for the data it would receive; only 2 nodes would remain, too few for 3 replicas of each key; node 0000000000000005 is empty but has --attach manual; run 'unkai replace 0000000000000003 0000000000000005'")
		w.top.AutoReplaceAfter = 0
		says(3, time.Second, "")
		says(4, 0, "cannot be attached automatically: node 0000000000000003 is unreachable, and moving buckets off live replicas now would risk their quorum; restart, detach or replace that node, or run 'unkai attach'")
		w.top.Managers = []unkai.NodeID{1, 2, 3}
		w.dies(2)
		says(4, time.Second, "cannot be attached automatically: only 1 of 3 managers are reachable, which is not a majority")
	})
}

// The node that is forecast to take the place of a dead one is the one that does, also when
// there are others before it that cannot.
func TestTheHeirThatIsForetold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watching(t, 3, 2)
		w.c.says[4].Limit = 1001
		w.top.Nodes[3].Zone = w.top.Nodes[2].Zone // it would be the first
		w.dies(3)
		if got := w.foreseen(3, 4*time.Second); got != "will be replaced by node 0000000000000005 automatically in 1s" {
			t.Errorf("it is %q", got)
		}
		if got := w.foreseen(5, 0); got != "cannot be attached automatically: it is reserved to replace node 0000000000000003" {
			t.Errorf("the spare is %q", got)
		}
		w.does(topology.KindReplace, 3, 5)
	})
}
