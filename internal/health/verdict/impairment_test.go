package verdict

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/slowness"
	"unkai/internal/health/finding"
)

func TestImpairmentsLowerFaultTolerance(t *testing.T) {
	top := newFiveNodeTopology(t)
	for _, test := range []struct {
		name        string
		effect      api.Effect
		nodes       []kv.NodeID
		tolerates   int
		restartSafe bool
	}{
		{"degraded", api.EffectDegraded, []kv.NodeID{1, 2}, 1, true},
		{"one is at risk", api.EffectAtRisk, []kv.NodeID{1}, 0, false},
		{"all are at risk, but still serve", api.EffectAtRisk, []kv.NodeID{1, 2, 3, 4, 5}, 0, false},
		{"one cannot serve", api.EffectDown, []kv.NodeID{1}, 0, false},
		{"two cannot serve", api.EffectDown, []kv.NodeID{1, 2}, -1, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			faults := api.ClusterFaults{}
			for _, id := range test.nodes {
				f := finding.FromImpairment(api.Impairment{Node: id.String(), Task: "task", Effect: test.effect})
				faults[id] = api.StoreFaults{Findings: []api.Finding{f}}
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
	slow := ListLoadFindings([]slowness.Finding{{Node: 3, Cause: slowness.Link}})
	ft := NewFaultTolerance(newFiveNodeTopology(t), allExcept(), noneIsFull, nil, slow...)
	if ft.RestartSafe || ft.ToleratedFailures() != 0 || ft.Unavailable != 0 {
		t.Errorf("got %+v", ft)
	}
}

func TestReportsOfOneImpairmentAreMerged(t *testing.T) {
	observed := finding.NewConnectionsFail.About(api.NodeSubject("c"), "")
	own := finding.TaskFailing.About(api.NodeSubject("b"), "")
	faults := api.ClusterFaults{1: {Findings: []api.Finding{observed, own}}, 2: {Findings: []api.Finding{observed}}}
	if got := faults.ListFindings(); !slices.Equal(got, []api.Finding{own, observed}) {
		t.Errorf("got %+v", got)
	}
}

// Heartbeats encode findings as impairments, also between releases.
func TestImpairmentKeepsItsFinding(t *testing.T) {
	for _, kind := range finding.Kinds() {
		f := kind.About(api.NodeSubject("a"), "a fact")
		if got := finding.FromImpairment(finding.ToImpairment(f)); kind.Effect != "" && got != f {
			t.Errorf("got %+v, want %+v", got, f)
		}
	}
}

// A cause that is declared later than its consequence would delay the initialization of that one, and change its rank.
func TestRanksFollowTheDeclarations(t *testing.T) {
	text, err := os.ReadFile("../finding/kinds.go")
	if err != nil {
		t.Fatal(err)
	}
	for i, m := range regexp.MustCompile(`Code: "(\w+)"`).FindAllStringSubmatch(string(text), -1) {
		if got := finding.Kinds()[i].Code; got != m[1] {
			t.Errorf("%s has the rank of %s", got, m[1])
		}
	}
}
