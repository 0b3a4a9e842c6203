package verdict

import (
	"slices"
	"testing"

	"unkai"
	"unkai/internal/api"
)

func TestImpairmentsLowerFaultTolerance(t *testing.T) {
	top := newFiveNodeTopology(t)
	for _, test := range []struct {
		name        string
		effect      api.Effect
		nodes       []unkai.NodeID
		tolerates   int
		restartSafe bool
	}{
		{"degraded", api.EffectDegraded, []unkai.NodeID{1, 2}, 1, true},
		{"one is at risk", api.EffectAtRisk, []unkai.NodeID{1}, 0, false},
		{"all are at risk, but still serve", api.EffectAtRisk, []unkai.NodeID{1, 2, 3, 4, 5}, 0, false},
		{"one cannot serve", api.EffectDown, []unkai.NodeID{1}, 0, false},
		{"two cannot serve", api.EffectDown, []unkai.NodeID{1, 2}, -1, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			faults := api.ClusterFaults{}
			for _, id := range test.nodes {
				faults[id] = api.StoreFaults{Impairments: []api.Impairment{{Node: id.String(), Task: "task",
					Effect: test.effect, Reason: "reason"}}}
			}
			ft := NewFaultTolerance(top, allExcept(), noneIsFull, faults)
			if ft.ToleratedFailures() != test.tolerates || ft.RestartSafe != test.restartSafe ||
				(ft.Unavailable > 0) != (test.tolerates < 0) {
				t.Errorf("got %+v", ft)
			}
			if got := ft.ImpairedNodes(test.effect); !slices.Equal(got, api.FormatNodeIDs(test.nodes)) ||
				len(ft.DownNodes()) > 0 {
				t.Errorf("%v are impaired, and %v are down", got, ft.DownNodes())
			}
			isCritical := slices.Contains(ft.CriticalNodes, test.nodes[0].String())
			if isCritical != (test.effect == api.EffectAtRisk) {
				t.Errorf("the critical nodes are %v", ft.CriticalNodes)
			}
			if step := (&Situation{FaultTolerance: ft}).ChooseNextStep(); step != nil && step.Command != "" {
				t.Errorf("the next step gives up a running node: %+v", step)
			}
		})
	}
}

func TestSlowNodeAddsNoFaultTolerance(t *testing.T) {
	slow := api.SlowNode{Node: unkai.NodeID(3).String(), Cause: "link"}
	ft := NewFaultTolerance(newFiveNodeTopology(t), allExcept(), noneIsFull, nil, slow)
	if ft.RestartSafe || ft.ToleratedFailures() != 0 || ft.Unavailable != 0 {
		t.Errorf("got %+v", ft)
	}
}

func TestReportsOfOneImpairmentAreMerged(t *testing.T) {
	observed := api.Impairment{Node: "c", Task: "connections", Effect: api.EffectAtRisk}
	own := api.Impairment{Node: "b", Task: "repair", Effect: api.EffectDegraded}
	faults := api.ClusterFaults{1: {Impairments: []api.Impairment{own, observed}},
		2: {Impairments: []api.Impairment{observed}}}
	if got := faults.ListImpairments(); !slices.Equal(got, []api.Impairment{observed, own}) {
		t.Errorf("got %+v", got)
	}
}
