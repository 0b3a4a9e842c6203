package membership

import (
	"errors"
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

// A removed node reports that it was drained, even if it processed the topologies out of order.
func TestRemovedNodeReportsDrained(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	member, err := top.Join(topology.Node{ID: 2, Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	leaving, err := topologytest.Detach(&member, 2)
	if err != nil {
		t.Fatal(err)
	}
	removed, ok := leaving.RemoveDrained()
	if !ok {
		t.Fatal("the drained node was not removed")
	}
	for _, c := range []struct {
		name    string
		seen    []*topology.Topology
		drained bool
	}{
		{"in order", []*topology.Topology{&member, &leaving, &removed}, true},
		{"overtaken", []*topology.Topology{&leaving, &member, &removed}, true},
		{"removed while down", []*topology.Topology{&member, &removed}, false},
	} {
		var got error
		m := connectParts(Config{Self: topology.Node{ID: 2}, OnFailure: func(err error) { got = err }})
		for _, top := range c.seen {
			m.checkMembership(&top.Placement)
		}
		if errors.Is(got, ErrDrained) != c.drained || !errors.Is(got, topology.ErrRemoved) {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
