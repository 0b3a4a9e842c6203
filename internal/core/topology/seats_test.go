package topology

import (
	"math"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

// A cluster that has assigned its last seat still plans and runs jobs.
func TestLastSeat(t *testing.T) {
	top := newThreeNodeCluster(t)
	top.MaxSeat = math.MaxUint16 - 1
	top = mustSeal(t)(top.Join(Node{ID: 4, Weight: 1}))
	change := Change{Kind: KindAttach, Nodes: []kv.NodeID{4}}
	if _, err := top.Plan(change, nil); err != nil {
		t.Fatal(err)
	}
	top = mustSeal(t)(top.StartJob(change, top.EstimateBucketSizes(nil), 1))
	if len(top.AwaitedNodes()) == 0 {
		t.Error("the job awaits no node")
	}
	top = runJob(t, top)
	if top.BucketCounts()[3].Current == 0 {
		t.Error("the node with the last seat has no bucket")
	}
	if h := top.Health(func(kv.NodeID) bool { return true }); h.Writes.Nodes != 1 {
		t.Errorf("the cluster tolerates %d failures, want 1", h.Writes.Nodes)
	}
	change.Kind = KindDetach
	top = runJob(t, mustSeal(t)(top.StartJob(change, zeroSize, 1)))
	if _, err := top.Join(Node{ID: 5, Weight: 1}); err == nil || !strings.Contains(err.Error(), "new cluster") {
		t.Errorf("a further join returned %v, want advice to move to a new cluster", err)
	}
}
