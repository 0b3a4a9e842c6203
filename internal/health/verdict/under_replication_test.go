package verdict

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
)

func allExcept(down ...kv.NodeID) func(kv.NodeID) bool {
	return func(id kv.NodeID) bool { return !slices.Contains(down, id) }
}

func noneIsFull(kv.NodeID) bool { return false }

func TestAdviceWithoutManagerQuorum(t *testing.T) {
	s := api.FaultTolerance{Unreachable: []string{"a", "b"},
		Managers: api.ManagerQuorum{Nodes: []string{"a", "b", "c"}, Spare: -1}}
	if text := fmt.Sprint(describeAll(&s), (&Situation{FaultTolerance: &s}).ChooseNextStep()); !strings.Contains(text, "NO MAJORITY") || !strings.Contains(text, "unkai recover --lost a,b") {
		t.Errorf("want advice to recover, got %s", text)
	}
}

func TestStoreFaultsReduceFaultTolerance(t *testing.T) {
	top := newFiveNodeTopology(t)
	replicas := top.Route(9).Members
	a, b := replicas[0], replicas[1]
	corruptIn := func(bucket kv.Bucket) (f api.StoreFaults) {
		f.Buckets = topology.NewBucketSet([]kv.Bucket{bucket})
		return f
	}
	for _, c := range []struct {
		name         string
		faults       api.ClusterFaults
		down         kv.NodeID
		unavailable  int
		want, absent string
	}{
		{"one corrupt", api.ClusterFaults{a: corruptIn(9)}, 0, 0, "tolerates 0 node failures", "NO QUORUM"},
		{"earlier release", api.ClusterFaults{a: {CorruptKeys: 3}}, 0, 0, "tolerates 0 node failures", "NO QUORUM"},
		{"different buckets", api.ClusterFaults{a: corruptIn(9), b: corruptIn(10)}, 0, 0, "wait for the records",
			"NO QUORUM"},
		{"same bucket", api.ClusterFaults{a: corruptIn(9), b: corruptIn(9)}, 0, 1, "keep every store", "LOST"},
		{"corrupt and down", api.ClusterFaults{a: corruptIn(9)}, b, 1, "waits for node " + b.String(),
			"waits for node " + a.String()},
		{"corrupt and damaged", api.ClusterFaults{a: corruptIn(9), b: {Damage: "no store"}}, b, 1,
			"DAMAGED node " + b.String() + ": no store", "down"},
	} {
		ft := NewFaultTolerance(top, allExcept(c.down), noneIsFull, c.faults)
		text := fmt.Sprint(describeAll(ft), (&Situation{FaultTolerance: ft}).ChooseNextStep())
		if ft.Unavailable != c.unavailable || !strings.Contains(text, c.want) || strings.Contains(text, c.absent) {
			t.Errorf("%s: %d buckets are unavailable, want %d, with %q and without %q:\n%s", c.name, ft.Unavailable, c.unavailable, c.want, c.absent, text)
		}
	}
}

func TestAlwaysWritableKeysNeedAnIntactReplica(t *testing.T) {
	top := newFiveNodeTopology(t)
	top.Namespaces = []topology.Namespace{{Prefix: []byte("cart:"), R: 1, W: 1}}
	replicas, faults := top.Route(9).Members, api.ClusterFaults{}
	for i, id := range replicas {
		faults[id] = api.StoreFaults{Damage: "no store"}
		ft := NewFaultTolerance(top, allExcept(replicas[:i+1]...), noneIsFull, faults)
		if got, want := ft.Namespaces[0].Nodes, 1-i; got != want {
			t.Errorf("with %d damaged replicas, the keys tolerate %d failures, want %d", i+1, got, want)
		}
	}
}

func TestWarnings(t *testing.T) {
	setZones := func(zones string) func(*topology.Topology) {
		return func(top *topology.Topology) {
			for i := range top.Nodes {
				top.Nodes[i].Zone = zones[i : i+1]
			}
		}
	}
	for name, c := range map[string]struct {
		change func(*topology.Topology)
		want   string
	}{
		"four zones": {setZones("abcdd"), "[]"},
		"one zone":   {setZones("aaaaa"), "[]"},
		"two zones":  {setZones("aabbb"), "[the loss of zone a or b would make keys unavailable; the loss of zone b would leave the managers"},
		"managers":   {func(top *topology.Topology) { top.Managers = []kv.NodeID{1, 4, 5} }, "[the loss of zone d would leave the managers"},
		"seats":      {func(top *topology.Topology) { top.MaxSeat = 32768 }, "[the cluster has used 32768 of its 65535"},
	} {
		top := newFiveNodeTopology(t)
		c.change(top)
		warnings := ListTopologyWarnings(&top.View, NewFaultTolerance(top, allExcept(), noneIsFull, nil))
		if got := fmt.Sprint(finding.ListWarnings(warnings, api.Subject{})); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
