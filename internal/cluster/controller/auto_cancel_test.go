package controller

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// fakeManagers commits every change immediately.
type fakeManagers struct{ top *topology.Topology }

// Topology implements Managers.
func (a fakeManagers) Topology() *topology.Topology { return a.top }

// HasPendingProposal implements Managers.
func (a fakeManagers) HasPendingProposal() bool { return false }

// FinishProposal implements Managers.
func (a fakeManagers) FinishProposal(context.Context) error { return nil }

// ChangeTopology implements Managers.
func (a fakeManagers) ChangeTopology(_ context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error) {
	next, err := f(a.top)
	if err != nil {
		return nil, err
	}
	*a.top = next
	return a.top, a.top.Seal()
}

// startJob starts an automatic job and switches the given number of buckets.
func (h *harness) startJob(c topology.Change, switched int) {
	h.t.Helper()
	next, err := h.top.StartJob(c, nil, 1)
	if err != nil {
		h.t.Fatal(err)
	}
	next.Job.Auto = true
	next = next.AdvanceMigrations(nil, nil, switched, nil)
	var copied []kv.Bucket
	for b := range next.ReplicaSets {
		if len(next.ReplicaSets[b].Joining) > 0 {
			copied = append(copied, kv.Bucket(b))
		}
	}
	if len(copied) != switched {
		h.t.Fatalf("%d buckets are migrating, want %d", len(copied), switched)
	}
	h.top = next.AdvanceMigrations(copied, nil, 0, nil)
	if err := h.top.Seal(); err != nil {
		h.t.Fatal(err)
	}
}

// runUntilAutoCancel polls for up to d until the job is cancelled, and then finishes the job. It
// returns the elapsed time, or 0 if the job was not cancelled.
func (h *harness) runUntilAutoCancel(d time.Duration) time.Duration {
	h.t.Helper()
	for start := time.Now(); time.Since(start) < d; time.Sleep(pollInterval) {
		h.trackLiveness(&h.top)
		if !h.cancelStalledJob(h.t.Context(), &h.top) {
			continue
		}
		after := time.Since(start)
		h.finishCancelledJob()
		return after
	}
	return 0
}

func (h *harness) finishCancelledJob() {
	h.t.Helper()
	next := h.top
	for next.Job != nil {
		var released []kv.Bucket
		for b := range next.ReplicaSets {
			if len(next.ReplicaSets[b].Leaving) > 0 {
				released = append(released, kv.Bucket(b))
			}
		}
		if len(released) > 0 {
			next = next.AdvanceMigrations(nil, released, 0, nil)
			continue
		}
		ended, ok := next.AdvanceJob(nil, h.cfg.Now())
		if !ok {
			h.t.Fatalf("the job did not end: %+v", next.Job)
		}
		next = ended
	}
	deleted := map[kv.Seat][]kv.Bucket{}
	for _, m := range next.Nodes {
		deleted[m.Seat] = next.PendingDeletes(m.Seat)
	}
	h.top = next.ConfirmDeletes(deleted) // as the nodes eventually would
	if err := h.top.Seal(); err != nil {
		h.t.Fatal(err)
	}
}

// reviveNode makes a node reachable for all and polls once.
func (h *harness) reviveNode(id kv.NodeID) {
	h.nodes.alive[id] = true
	for _, l := range h.nodes.loads {
		l.Unreachable = slices.DeleteFunc(l.Unreachable, func(other kv.NodeID) bool { return other == id })
	}
	h.trackLiveness(&h.top)
}

func attachChange(ids ...kv.NodeID) topology.Change {
	return topology.Change{Kind: topology.KindAttach, Nodes: ids}
}

// An automatic job is cancelled if its new node dies, and starts again when that node returns.
func TestAutomaticJobIsCancelledWhenReceiverDies(t *testing.T) {
	for _, test := range []struct {
		name  string
		setup func(h *harness)
		want  time.Duration // minimum; 0 means never
	}{
		{"after the auto-replace delay", func(h *harness) { h.killNode(5) }, 5 * time.Second},
		{"after five minutes", func(h *harness) { h.top.AutoReplaceAfter = 0; h.killNode(5) }, 5 * time.Minute},
		{"after five minutes at most", func(h *harness) { h.top.AutoReplaceAfter = 1000 * 3600; h.killNode(5) }, 5 * time.Minute},
		{"not while the node is reachable", func(*harness) {}, 0},
		{"not for another node", func(h *harness) { h.killNode(3) }, 0},
		{"not when it is paused", func(h *harness) { h.killNode(5); h.top.Job.Paused = true }, 0},
		{"not an operator's job", func(h *harness) { h.killNode(5); h.top.Job.Auto = false }, 0},
		{"not twice", func(h *harness) { h.killNode(5); h.top.Job.Outcome = topology.JobCancelled }, 0},
		{"not without a majority of managers", func(h *harness) { h.killNode(2); h.killNode(3); h.killNode(5) }, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t, 4, 1)
				h.startJob(attachChange(5), 0)
				test.setup(h)
				after := h.runUntilAutoCancel(20 * time.Minute)
				if after < test.want || after > test.want+2*pollInterval {
					t.Fatalf("after %v, want %v", after, test.want)
				}
				if test.want == 0 {
					return
				}
				m, _ := h.top.Node(5)
				if j := lastJob(&h.top); m.State != topology.Recognised || m.ManualAttach || !slices.Equal(j.UnresponsiveNodes, []kv.NodeID{5}) {
					t.Errorf("%+v, %+v", m, j)
				}
				want := "cannot be attached automatically: job 2 was cancelled because the node was unreachable; it receives its buckets when it returns"
				if got := h.forecastAfter(5, time.Minute); got != want {
					t.Errorf("got forecast %q", got)
				}
				h.reviveNode(5)
				h.expectChange(topology.KindAttach, 5)
			})
		})
	}
}

// If the spare also dies, the dead node is detached without a second auto-replace delay.
func TestDeadNodeIsDetachedWhenSpareDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 1)
		h.killNode(4)
		h.expectChange(topology.KindReplace, 4, 5)
		h.startJob(topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{4, 5}}, 0)
		h.killNode(5)
		if h.runUntilAutoCancel(time.Minute) == 0 {
			t.Fatal("the job was not cancelled")
		}
		if after := h.expectChange(topology.KindDetach, 4); after != 0 {
			t.Errorf("after %v", after)
		}
	})
}

// A spare that has received buckets is attached, so its death is a second failure, which needs an
// operator.
func TestDeadSpareWithBucketsIsSecondFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 4, 1)
		h.startJob(topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{4, 5}}, 2)
		h.killNode(4)
		h.killNode(5)
		if h.runUntilAutoCancel(time.Minute) == 0 {
			t.Fatal("the job was not cancelled")
		}
		h.expectBlocked("2 nodes are down")
		if c, _, ok := h.planRereplication(t.Context(), &h.top); ok {
			t.Errorf("%+v", c)
		}
		h.reviveNode(4)
		h.expectChange(topology.KindDetach, 5)
	})
}

// A partly filled node receives its remaining buckets when it returns, unless an operator cancels
// that job.
func TestReturnedNodeReceivesRemainingBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3, 1)
		h.startJob(attachChange(4), 2)
		h.killNode(4)
		if h.runUntilAutoCancel(time.Minute) == 0 {
			t.Fatal("the job was not cancelled")
		}
		checkRereplication := func(want bool) (c topology.Change) {
			t.Helper()
			c, _, ok := h.planRereplication(t.Context(), &h.top)
			if ok != want || ok && c.Kind != topology.KindRebalance {
				t.Errorf("%v: %+v", ok, c)
			}
			return c
		}
		checkRereplication(false) // node 4 is unreachable
		h.reviveNode(4)
		h.startJob(checkRereplication(true), 1)
		h.killNode(4)
		if h.runUntilAutoCancel(time.Minute) == 0 {
			t.Fatal("the job was not cancelled")
		}
		h.reviveNode(4)
		h.startAndCancelJob(checkRereplication(true))
		checkRereplication(false)
	})
}

// A node that lost its data and died while being refilled does not block re-replication.
func TestAbandonedNodeDoesNotBlockRereplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newUnderReplicatedHarness(t)
		h.top.Nodes[3].ManualAttach = false
		if c, _, ok := h.planRereplication(t.Context(), &h.top); ok {
			t.Fatalf("re-replication planned although an attach is pending: %+v", c)
		}
		h.startJob(attachChange(4), 0)
		h.killNode(4)
		if h.runUntilAutoCancel(time.Minute) == 0 || h.top.CountUnderReplicated() == 0 {
			t.Fatal("the job was not cancelled")
		}
		if _, _, ok := h.planRereplication(t.Context(), &h.top); !ok {
			t.Error("no re-replication was planned")
		}
		h.reviveNode(4)
		h.rereplicateEpoch = 0
		if c, _, ok := h.planRereplication(t.Context(), &h.top); ok {
			t.Errorf("re-replication planned although the node has returned: %+v", c)
		}
	})
}
