package health

import (
	"log/slog"
	"testing"

	"unkai"
	"unkai/internal/core/slowness"
	"unkai/internal/core/topology"
	"unkai/internal/test/peertest"
)

// newPlacement returns a cluster whose nodes 1, 2 and 3 each store all buckets.
func newPlacement(t *testing.T) *topology.Placement {
	t.Helper()
	const buckets = 16
	top := topology.New(42, buckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	var err error
	for _, id := range []unkai.NodeID{2, 3} {
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	if top, err = top.Attach(2, 3); err != nil {
		t.Fatal(err)
	}
	var all []unkai.Bucket
	for b := range unkai.Bucket(buckets) {
		all = append(all, b)
	}
	for range buckets {
		top = top.AdvanceMigrations(all, nil, buckets, func(unkai.Bucket) int64 { return 0 })
		top = top.AdvanceMigrations(nil, all, buckets, nil)
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return &top.Placement
}

// A node is connected while it opens its store, but rejects requests. Listings and queries then need the slow node.
func TestSlowNodeIsNeededWhileAnotherStarts(t *testing.T) {
	top := newPlacement(t)
	findings := []slowness.Finding{{Node: 3, Verdict: slowness.Verdict{Cause: slowness.Link}}}
	m := New(1, peertest.New(peertest.Node{}, 2, 3), slog.New(slog.DiscardHandler))
	for _, hasStarted := range []bool{false, true} {
		m.isServing = func(id unkai.NodeID) bool { return id != 2 || hasStarted }
		m.publish(top, findings, nil)
		if got := m.CanSkip(3); got != hasStarted {
			t.Errorf("node 2 has started: %v; node 3 can be skipped: %v", hasStarted, got)
		}
	}
}

func TestBusyFailoverIsReportedOnce(t *testing.T) {
	top := newPlacement(t)
	m := New(1, peertest.New(peertest.Node{}, 2, 3), slog.New(slog.DiscardHandler))
	slow := slowness.Verdict{Cause: slowness.Link}
	stalled := slowness.Verdict{Cause: slowness.Link, Stalled: true}
	for _, step := range []struct {
		name    string
		verdict slowness.Verdict // On node 3
		busy    unkai.NodeID
		want    bool
	}{
		{"only busy", slowness.Verdict{}, 3, false},
		{"also slow", slow, 3, true},
		{"unchanged", slow, 3, false},
		{"only slow", slow, 2, false},
		{"stalled", stalled, 3, false},
		{"busy again", slow, 3, true},
	} {
		m.busyPeers.Store(&[]unkai.NodeID{step.busy})
		m.publish(top, []slowness.Finding{{Node: 3, Verdict: step.verdict}}, nil)
		if got := m.hasNewBusyFailover(); got != step.want {
			t.Errorf("%s: got %t, want %t", step.name, got, step.want)
		}
	}
}
