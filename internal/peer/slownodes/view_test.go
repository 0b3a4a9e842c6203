package slownodes

import (
	"log/slog"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/slowness"
	"unkai/internal/core/topology"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

// newTopology returns a cluster whose nodes 1, 2 and 3 each store all buckets.
func newTopology(t *testing.T) *topology.Topology {
	t.Helper()
	return topologytest.New(topologytest.Shape{})
}

// inputs holds what the Monitor of node 1 knows about the others. Each field names one node, or none.
type inputs struct {
	top                  *topology.Topology
	down, starting, full kv.NodeID
}

func newMonitor(in *inputs) *Monitor {
	m := New(1, peertest.New(peertest.Node{}, 2, 3), slog.New(slog.DiscardHandler))
	m.SetMembers(Members{
		Topology:  func() *topology.Topology { return in.top },
		IsAlive:   func(id kv.NodeID) bool { return id != in.down },
		IsServing: func(id kv.NodeID) bool { return id != in.starting },
		IsFull:    func(id kv.NodeID) bool { return id == in.full },
	})
	return m
}

var (
	slow    = slowness.Verdict{Cause: slowness.Link}
	stalled = slowness.Verdict{Cause: slowness.Link, Stalled: true}
)

func findingsOf(id kv.NodeID, v slowness.Verdict) []slowness.Finding {
	return []slowness.Finding{{Node: id, Verdict: v}}
}

func TestViewCombinesItsInputs(t *testing.T) {
	for name, c := range map[string]struct {
		inputs
		verdicts
		want nodestate.Peer // Node 2
	}{
		"healthy":  {},
		"down":     {inputs: inputs{down: 2}, want: nodestate.Peer{State: nodestate.Down}},
		"starting": {inputs: inputs{starting: 2}, want: nodestate.Peer{State: nodestate.Starting}},
		"full":     {inputs: inputs{full: 2}, want: nodestate.Peer{Full: true}},
		"slow": {verdicts: verdicts{findings: findingsOf(2, slow)},
			want: nodestate.Peer{State: nodestate.Slow}},
		"stalled": {inputs{}, verdicts{findings: findingsOf(2, stalled)},
			nodestate.Peer{State: nodestate.Stalled}},
		"slow and down": {inputs{down: 2}, verdicts{findings: findingsOf(2, slow)},
			nodestate.Peer{State: nodestate.Down}},
		"absentee is back": {verdicts: verdicts{absentees: []kv.NodeID{2}},
			want: nodestate.Peer{State: nodestate.Slow}},
		"unaware": {verdicts: verdicts{findings: findingsOf(1, slow)}, want: nodestate.Peer{Unaware: true}},
		"aware": {verdicts: verdicts{
			findings:  findingsOf(1, slow),
			awareness: slowness.Awareness{Aware: []kv.NodeID{2}},
		}},
	} {
		c.top = newTopology(t)
		c.want.ID = 2
		m := newMonitor(&c.inputs)
		m.publish(&c.verdicts)
		if got := m.Peers().Peer(2); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// Requests see a change at once, and do not wait for the next step. An earlier view does not change.
func TestViewFollowsChanges(t *testing.T) {
	in := &inputs{}
	m := newMonitor(in)
	m.Peers()
	in.top = newTopology(t)
	before := m.Peers()
	if got := len(before.Peers()); got != 3 {
		t.Fatalf("the view has %d members, want 3", got)
	}
	in.down = 2
	m.NotifyChange()
	if m.Peers().IsUp(2) || !before.IsUp(2) {
		t.Errorf("node 2 is %v, and %v in the earlier view", m.Peers().State(2), before.State(2))
	}
	if allocs := testing.AllocsPerRun(10, func() { m.Peers() }); allocs != 0 {
		t.Errorf("loading an unchanged view allocates %v times", allocs)
	}
}

func TestFailoversAreReportedOnce(t *testing.T) {
	m := newMonitor(&inputs{top: newTopology(t)})
	for _, step := range []struct {
		name                         string
		verdict                      slowness.Verdict // On node 3
		busy                         kv.NodeID
		isDisruption, isBusyFailover bool
	}{
		{"only busy", slowness.Verdict{}, 3, false, false},
		{"also slow", slow, 3, true, true},
		{"unchanged", slow, 3, false, false},
		{"only slow", slow, 2, false, false},
		{"stalled", stalled, 2, true, false},
		{"busy again", slow, 3, true, true},
		{"recovered", slowness.Verdict{}, 2, true, false},
	} {
		before := m.Disruptions()
		isBusyFailover := m.publish(&verdicts{findings: findingsOf(3, step.verdict), busy: []kv.NodeID{step.busy}})
		isDisruption := m.Disruptions() != before
		if isDisruption != step.isDisruption || isBusyFailover != step.isBusyFailover {
			t.Errorf("%s: disruption %t, busy failover %t", step.name, isDisruption, isBusyFailover)
		}
	}
}

func TestOverdueStepMakesAllMembersBusy(t *testing.T) {
	m := newMonitor(&inputs{top: newTopology(t)})
	m.publish(&verdicts{findings: findingsOf(2, slow)})
	m.assumeShortage()
	if view := m.Peers(); !view.IsBusy(2) || !view.IsSlow(2) {
		t.Errorf("while the step waits, node 2 is %+v", view.Peer(2))
	}
	m.publish(&verdicts{})
	if m.Peers().IsBusy(2) {
		t.Error("node 2 is still busy after the step")
	}
}
