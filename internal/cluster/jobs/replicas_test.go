package jobs

import (
	"slices"
	"testing"

	"unkai/internal/core/topology"
)

func TestReplicasWarningCountsMissingNodes(t *testing.T) {
	top := topology.New(7, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	err := top.Seal()
	if err != nil {
		t.Fatal(err)
	}
	for n, want := range map[int]string{2: "each key will have 1 replica until 1 more node joins", 3: "each key will have 1 replica until 2 more nodes join"} {
		p, err := top.Plan(topology.Change{Kind: topology.KindReplicas, Replicas: n}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := planWarnings(&top, &p, nil); !slices.Contains(got, want) {
			t.Errorf("%d replicas: got %q, want it to contain %q", n, got, want)
		}
	}
}
