package controller

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// forecastAfter polls for d and returns the forecast for a node.
func (h *harness) forecastAfter(id kv.NodeID, d time.Duration) string {
	h.t.Helper()
	h.firstPlannedChange(d)
	for _, p := range h.buildForecasts(&h.top) {
		if p.Node == id.String() {
			return p.Describe()
		}
	}
	return ""
}

func TestForecastGivesActionAndBlocker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 2)
		h.top.Nodes[4].ManualAttach = true
		checkForecast := func(id kv.NodeID, d time.Duration, want string) {
			t.Helper()
			if got := h.forecastAfter(id, d); got != want {
				t.Errorf("node %v is %q, want %q", id, got, want)
			}
		}
		checkForecast(4, time.Second, "will be attached automatically in 1s")
		checkForecast(1, 0, "")
		checkForecast(5, 0, "")
		h.nodes.loads[4].Limit = 1001
		checkForecast(4, 2*time.Second, "cannot be attached automatically: node 0000000000000004 has too little free space for the data it would receive")
		h.top.Job = &topology.Job{ID: 7, Kind: topology.KindWeigh}
		if got := h.buildForecasts(&h.top)[0].BlockedReason; got != "job 7 (weigh) must end first" {
			t.Error(got)
		}
		h.top.Job = nil
		h.killNode(3)
		checkForecast(3, time.Second, "will be replaced automatically in 4s") // the spare has too little free space
		h.nodes.loads[4].Limit = 100_000
		h.choice.at = time.Now().Add(-spareRefreshInterval)
		checkForecast(3, time.Second, "will be replaced by node 0000000000000004 automatically in 3s")
		checkForecast(4, 0, "cannot be attached automatically: it is reserved to replace node 0000000000000003")
		h.nodes.loads[4].Limit = 1001
		checkForecast(3, time.Minute, "cannot be replaced automatically: node 0000000000000004 cannot replace it: node 0000000000000004 has too little free space for the data it would receive; only 2 nodes would remain, too few for 3 replicas of each key; node 0000000000000005 is empty but has --attach manual; run 'unkai replace 0000000000000003 0000000000000005'")
		h.top.AutoReplaceAfter = 0
		checkForecast(3, time.Second, "")
		checkForecast(4, 0, "cannot be attached automatically: node 0000000000000003 is unreachable, and moving buckets off live replicas now would risk their quorum; restart, detach or replace that node, or run 'unkai attach'")
		h.top.Managers = []kv.NodeID{1, 2, 3}
		h.killNode(2)
		checkForecast(4, time.Second, "cannot be attached automatically: only 1 of 3 managers are reachable, which is not a majority")
	})
}

func TestForecastSpareIsTheOneUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 2)
		h.nodes.loads[4].Limit = 1001
		h.top.Nodes[3].Zone = h.top.Nodes[2].Zone // makes the unsuitable spare the first candidate
		h.killNode(3)
		if got := h.forecastAfter(3, 4*time.Second); got != "will be replaced by node 0000000000000005 automatically in 1s" {
			t.Errorf("got forecast %q", got)
		}
		if got := h.forecastAfter(5, 0); got != "cannot be attached automatically: it is reserved to replace node 0000000000000003" {
			t.Errorf("the spare is %q", got)
		}
		h.expectChange(topology.KindReplace, 3, 5)
	})
}
