package controller

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/testenv"
)

// A replacement does not wait for the dead node, although that node has not deleted its copies.
func TestReplacementDoesNotWaitForDeadNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 1)
		h.killNode(4)
		h.expectChange(topology.KindReplace, 4, 5)
		h.startJob(topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{4, 5}}, 2)
		h.stepMigrations(nil, h.leavingBuckets())
		joining := h.joiningBuckets()
		h.stepMigrations(joining[1:], nil)
		h.stepMigrations(nil, h.leavingBuckets())
		next, ok := h.top.RenewEpochs([]topology.EpochRenewal{{Bucket: joining[0], Epoch: h.top.Epoch}}) // the bucket was corrupt, so node 5 must drop it
		if !ok || next.CountMigrating() > 0 || !next.Job.HasDeferred {
			t.Fatalf("%v, %d migrating: %+v", ok, next.CountMigrating(), next.Job)
		}
		h.top = next
		if err := h.top.Seal(); err != nil {
			t.Fatal(err)
		}
		if awaited := h.top.AwaitedNodes(); !slices.Equal(awaited, []kv.NodeID{5}) {
			t.Errorf("%v are awaited", awaited)
		}
		h.trackLiveness(&h.top)
		if h.cancelStalledJob(t.Context(), &h.top) {
			t.Errorf("the job was cancelled because of %v", h.top.Job.UnresponsiveNodes)
		}
	})
}

func TestSurvivingNewNodeIsFilledAfterCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 2)
		next, err := h.top.StartJob(attachChange(5, 6), nil, 1)
		if err != nil {
			t.Fatal(err)
		}
		next.Job.Auto = true
		h.top = next
		h.stepMigrations(nil, nil)
		five, six := h.seatOf(5), h.seatOf(6)
		one := slices.IndexFunc(h.top.ReplicaSets, func(s topology.ReplicaSet) bool {
			return slices.Contains(s.Joining, six) && !slices.Contains(s.Joining, five)
		})
		h.stepMigrations([]kv.Bucket{kv.Bucket(one)}, nil)
		h.killNode(5)
		if h.runUntilAutoCancel(time.Minute) == 0 {
			t.Fatal("the job was not cancelled")
		}
		if _, _, ok := h.planRereplication(t.Context(), &h.top); !ok {
			t.Errorf("no re-replication was planned: %+v", h.top.BucketCounts())
		}
	})
}

// A node that returns and fails again may share the cause of another node's failure.
func TestReturnedNodeIsNoLongerAbandoned(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 1)
		h.startJob(attachChange(5), 0)
		h.killNode(5)
		if h.runUntilAutoCancel(time.Minute) == 0 {
			t.Fatal("the job was not cancelled")
		}
		h.reviveNode(5)
		h.nodes.loads[5].Limit = 1001 // too little free space, so the node is not attached
		if c, _ := h.firstPlannedChange(time.Hour); c.Kind != "" {
			t.Fatalf("%+v", c)
		}
		h.killNode(4)
		h.killNode(5)
		h.expectBlocked("node 0000000000000005, which is empty, is also unreachable")
	})
}

func (h *harness) seatOf(id kv.NodeID) kv.Seat {
	m, _ := h.top.Node(id)
	return m.Seat
}

func (h *harness) stepMigrations(copied, released []kv.Bucket) {
	h.t.Helper()
	h.top = h.top.AdvanceMigrations(copied, released, 100, nil)
	if err := h.top.Seal(); err != nil {
		h.t.Fatal(err)
	}
}

func (h *harness) leavingBuckets() (out []kv.Bucket) {
	for b := range h.top.ReplicaSets {
		if len(h.top.ReplicaSets[b].Leaving) > 0 {
			out = append(out, kv.Bucket(b))
		}
	}
	return out
}

func (h *harness) joiningBuckets() (out []kv.Bucket) {
	for b := range h.top.ReplicaSets {
		if len(h.top.ReplicaSets[b].Joining) > 0 {
			out = append(out, kv.Bucket(b))
		}
	}
	return out
}
