package topology_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/topology"
	"unkai/internal/test/testenv"
)

func TestSimulate(t *testing.T) {
	testenv.SetRapidChecks(t, testenv.ByTier(20, 100))
	rapid.Check(t, func(t *rapid.T) {
		l := topology.Layout{
			Nodes: rapid.IntRange(3, 20).Draw(t, "nodes"), Zones: rapid.SampledFrom([]int{0, 3}).Draw(t, "zones"),
			Buckets: 256, N: rapid.IntRange(1, 3).Draw(t, "n"), Weights: rapid.SliceOfN(rapid.IntRange(1, 2), 0, 3).Draw(t, "weights"),
			Add: rapid.IntRange(0, 4).Draw(t, "add"), Remove: rapid.IntRange(0, 2).Draw(t, "remove"),
		}
		steps, err := l.Simulate()
		if err != nil {
			t.Fatalf("%+v: %v", l, err)
		}
		want := 1 + min(l.Add, 1) + min(l.Remove, 1)
		if len(steps) != want || steps[0].Plan.Size.Replicas != 0 {
			t.Fatalf("%+v: %d steps, the first moves %+v", l, len(steps), steps[0].Plan.Size)
		}
		for i, s := range steps {
			sum := 0
			for _, n := range s.Plan.Nodes {
				sum += n.ReplicasAfter
				if d := math.Abs(float64(n.ReplicasAfter) - n.IdealAfter); l.Zones == 0 && d > 1 && d > n.IdealAfter/20 {
					t.Fatalf("%+v, %s: %+v", l, s.Name, n)
				}
			}
			left := l.Nodes
			if i > 0 {
				left += l.Add
			}
			if s.Plan.Kind == topology.KindDetach {
				left -= l.Remove
			}
			if want := 256 * min(l.N, left); sum != want {
				t.Fatalf("%+v, %s: %d replicas, want %d", l, s.Name, sum, want)
			}
		}
	})
}

// Simulate checks the number of buckets last. A layout without buckets thus shows whether it passes the other checks.
func TestSimulateChecksTheLayout(t *testing.T) {
	const valid = "0 buckets"
	for _, test := range []struct {
		layout topology.Layout
		want   string
	}{
		{topology.Layout{Nodes: 1}, valid},
		{topology.Layout{Add: 1}, "at least one node"},
		{topology.Layout{Nodes: 2, Add: 1, Remove: 2}, valid},
		{topology.Layout{Nodes: 2, Add: 1, Remove: 3}, "at least one node"},
		{topology.Layout{Nodes: 3, Add: -1}, "negative"},
		{topology.Layout{Nodes: 3, Remove: -1}, "negative"},
		{topology.Layout{Nodes: 3, Zones: -1}, "negative"},
		{topology.Layout{Nodes: 999, Add: 1}, valid},
		{topology.Layout{Nodes: 999, Add: 2}, "1001 nodes"},
		{topology.Layout{Nodes: 2, Weights: []int{1, topology.MaxWeight}}, valid},
		{topology.Layout{Nodes: 2, Weights: []int{1, topology.MaxWeight + 1}}, "the weight must be"},
		{topology.Layout{Nodes: 2, Weights: []int{1, 0}}, "the weight must be"},
		{topology.Layout{Nodes: 2, Add: 1, Weights: []int{1 << 62}}, "the weight must be"},
		{topology.Layout{Nodes: 20, Weights: []int{1000}}, valid},
		{topology.Layout{Nodes: 20, Add: 1, Weights: []int{1000}}, "total weight"},
		{topology.Layout{Nodes: 3, Buckets: 64}, "N must be"},
	} {
		if _, err := test.layout.Simulate(); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v: got %v, want %q", test.layout, err, test.want)
		}
	}
}

func TestSimulateAssignsZonesAndWeights(t *testing.T) {
	for zones, want := range map[int][]string{1: {"1", "2", "3"}, 2: {"z11", "z13", "z22"}} {
		steps, err := topology.Layout{Nodes: 3, Zones: zones, Buckets: 16, N: 1, Weights: []int{1, 2, 3}}.Simulate()
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, n := range steps[0].Plan.Nodes {
			got = append(got, fmt.Sprint(n.Zone, n.Weight))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%d zones: got the zones and weights %q, want %q", zones, got, want)
		}
	}
}
