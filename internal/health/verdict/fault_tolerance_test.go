package verdict

import (
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/test/topologytest"
)

// newFiveNodeTopology returns five nodes in four zones; nodes 4 and 5 share a zone.
func newFiveNodeTopology(t *testing.T) *topology.Topology {
	t.Helper()
	return topologytest.New(topologytest.Shape{
		ClusterID: 7, Buckets: 64, Nodes: 5, Zones: []string{"a", "b", "c", "d", "d"},
	})
}

func TestDescribeReflectsNodeStates(t *testing.T) {
	top := newFiveNodeTopology(t)
	for _, test := range []struct {
		name       string
		down       []kv.NodeID
		full       []kv.NodeID
		want       []string
		wantAbsent []string
	}{
		{"all are up", nil, nil, []string{
			"tolerates: 1 node failure with all buckets still available", "zones: tolerates the failure of any 1 of 4 zones",
			"restart: safe, one node at a time", "managers: 5 of 5 reachable; 2 more can fail",
		}, []string{"NO QUORUM", "down", "waits for", "migrating", "FULL"}},
		{"one is full", nil, []kv.NodeID{4}, []string{
			"tolerates: 1 node failure with all buckets still available",
			"FULL: node 0000000000000004: it rejects", "space: writes of new data tolerate 0 node failures",
			"restart: not safe for 0000000000000001, 0000000000000002, 0000000000000003 (needed for a quorum); safe for the other nodes",
		}, []string{"NO QUORUM", "down"}},
		{"two are full", nil, []kv.NodeID{1, 2}, []string{
			"tolerates: 1 node failure", "FULL: node 0000000000000001", "FULL: node 0000000000000002", "of 64 buckets reject new data until space is freed",
			"restart: safe",
		}, []string{"NO QUORUM", "down"}},
		{"one is down", []kv.NodeID{4}, nil, []string{
			"DOWN: node 0000000000000004", "tolerates: 0 node failures", "zones: cannot tolerate the failure of a, b, c; tolerates the failure of any one of d",
			"restart: not safe for 0000000000000001, 0000000000000002, 0000000000000003 (needed for a quorum); safe for the other nodes", "managers: 4 of 5 reachable; 1 more can fail",
		}, []string{"NO QUORUM", "waits for"}},
		{"two are down", []kv.NodeID{1, 2}, nil, []string{
			"NO QUORUM: ", "of 64 buckets cannot be read or written through this node: too few of their replicas are reachable;",
			"waits for: node 0000000000000001 or 0000000000000002: its return makes all keys available", "tolerates: no further failures",
			"restart: not safe: first start or replace the nodes that are down", "managers: 3 of 5 reachable: one more failure would block topology changes",
		}, []string{"zones:", "LOST"}},
		{"one is left", []kv.NodeID{1, 2, 3, 4}, nil, []string{"managers: 1 of 5 reachable: the topology cannot change; reads and writes do not need the managers", "also need another node"}, nil},
	} {
		s := NewFaultTolerance(top, func(id kv.NodeID) bool { return !slices.Contains(test.down, id) }, func(id kv.NodeID) bool { return slices.Contains(test.full, id) }, nil)
		var text strings.Builder
		for _, l := range describeAll(s) {
			text.WriteString(l[0] + ": " + l[1] + "\n")
		}
		for _, want := range test.want {
			if !strings.Contains(text.String(), want) {
				t.Errorf("%s: missing: %s\n%s", test.name, want, text.String())
			}
		}
		for _, unwanted := range test.wantAbsent {
			if strings.Contains(text.String(), unwanted) {
				t.Errorf("%s: unexpected: %s\n%s", test.name, unwanted, text.String())
			}
		}
		if got := len(s.Writes.Buckets); got != min(s.Writes.WithoutQuorum, maxListedBuckets) {
			t.Errorf("%s: %d of %d buckets are listed", test.name, got, s.Writes.WithoutQuorum)
		}
	}
}

// These cases do not occur in a small cluster.
func TestDescribeRareStates(t *testing.T) {
	two, one := 2, 1
	for want, s := range map[string]api.FaultTolerance{
		"writes tolerate 1 node failure, reads 2 node failures": {Writes: api.Tolerance{Nodes: 1},
			Reads: api.Tolerance{Nodes: 2}},
		"reads tolerate 0 node failures; some buckets cannot be written": {Writes: api.Tolerance{Nodes: -1,
			WithoutQuorum: 1}, Unavailable: 1},
		"writes tolerate 1 node failure; some buckets cannot be read": {Writes: api.Tolerance{Nodes: 1},
			Reads: api.Tolerance{Nodes: -1, WithoutQuorum: 1}, Unavailable: 1},
		"not safe: 5 nodes are each needed for a quorum": {CriticalNodes: []string{"1", "2", "3", "4", "5"},
			Nodes: 7},
		"not safe: every live node is needed for a quorum": {CriticalNodes: []string{"1"},
			Unreachable: []string{"2"}, Nodes: 2},
		"3 buckets have no quorum even if all nodes return":      {LostBuckets: 3},
		"not safe: some buckets are LOST, and no returning node": {LostBuckets: 3, Unavailable: 3},
		"not safe: first start or replace the nodes that are down": {LostBuckets: 3, Unavailable: 4,
			Unreachable: []string{"n"}, Recoveries: []api.NodeRecovery{{Node: "n", Buckets: 1, Recovered: 1}}},
		"of 3 zones, writes tolerate the failure of any 1 and reads of any 2": {
			Zones: []string{"a", "b", "c"}, Writes: api.Tolerance{Nodes: 1, Zones: &one},
			Reads: api.Tolerance{Nodes: 1, Zones: &two}},
		"cannot tolerate the failure of b; tolerates the failure of any one of a, c": {
			Zones: []string{"a", "b", "c"}, Writes: api.Tolerance{Zones: &one, CriticalZones: []string{"b"}},
			Reads: api.Tolerance{Zones: &one, CriticalZones: []string{"b"}}},
		"7 of 9 buckets are migrating to other replicas": {Migrating: 7, Buckets: 9},
		"node n: its return restores 1 buckets; 2 more also need another node": {
			Recoveries: []api.NodeRecovery{{Node: "n", Buckets: 3, Recovered: 1}},
		},
	} {
		found := false
		for _, l := range describeAll(&s) {
			found = found || strings.Contains(l[1], want)
		}
		if !found {
			t.Errorf("missing: %s\n%v", want, s.Describe())
		}
	}
}

func applyChanges(t *testing.T, top *topology.Topology, changes ...func(*topology.Topology) (topology.Topology, error)) *topology.Topology {
	t.Helper()
	for _, change := range changes {
		next, err := change(top)
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		top = &next
	}
	return top
}

// completeJob finishes all migrations, drops the old copies and ends the job.
func completeJob(top *topology.Topology) (topology.Topology, error) {
	var all []kv.Bucket
	for b := range top.Buckets {
		all = append(all, kv.Bucket(b))
	}
	next := *top
	for range 3 { // A migration that waits for a drop starts in the next iteration.
		next = next.AdvanceMigrations(nil, nil, 1<<16, nil)
		next = next.AdvanceMigrations(all, nil, 0, func(kv.Bucket) int64 { return 0 })
		next = next.AdvanceMigrations(nil, all, 0, nil)
		dropped := map[kv.Seat][]kv.Bucket{}
		for _, n := range next.Nodes {
			dropped[n.Seat] = all
		}
		next = next.ConfirmDeletes(dropped)
		if ended, ok := next.AdvanceJob(nil, 1); ok {
			next = ended
		}
	}
	return next, next.Seal()
}

func startJob(kind topology.ChangeKind, nodes ...kv.NodeID) func(*topology.Topology) (topology.Topology, error) {
	return func(top *topology.Topology) (topology.Topology, error) {
		return top.StartJob(topology.Change{Kind: kind, Nodes: nodes}, nil, 1)
	}
}

// A node has lost its data, and the job that would restore it is cancelled. The suggested remedies
// must work.
func TestRemediesForLostReplicas(t *testing.T) {
	never := func(kv.NodeID) bool { return false }
	underReplication := func(top *topology.Topology, down ...kv.NodeID) *api.UnderReplication {
		return NewFaultTolerance(top, func(id kv.NodeID) bool { return !slices.Contains(down, id) }, never, nil).UnderReplicated
	}
	top := newFiveNodeTopology(t)
	if h := underReplication(top); h != nil {
		t.Errorf("got %+v, want no under-replication", h)
	}
	loseData := func(top *topology.Topology) (topology.Topology, error) { return top.StartNewIncarnation(5) }
	top = applyChanges(t, top, loseData)
	if h := underReplication(top); h == nil || h.Buckets == 0 || h.Buckets == 64 || h.Remedy != "wait for the new node to be attached automatically" {
		t.Errorf("%+v", h)
	}
	top = applyChanges(t, top, startJob(topology.KindAttach, 5))
	if h := underReplication(top); h == nil || h.Remedy != "wait for the running job to end" {
		t.Errorf("%+v", h)
	}
	top = applyChanges(t, top, func(top *topology.Topology) (topology.Topology, error) { return top.CancelJob() }, completeJob)
	s := NewFaultTolerance(top, func(kv.NodeID) bool { return true }, never, nil)
	if s.UnderReplicated == nil || s.UnderReplicated.Remedy != "unkai attach 0000000000000005" || s.Writes.Nodes != 0 {
		t.Fatalf("%+v", s)
	}
	description := ""
	for _, l := range describeAll(s) {
		description += l[0] + ": " + l[1] + "\n"
	}
	if !strings.Contains(description, "REPLICAS LOST: ") || (&Situation{FaultTolerance: s}).ChooseNextStep().Command != "unkai attach 0000000000000005" {
		t.Error(description)
	}
	if h := underReplication(top, 5); h.Remedy != "unkai rebalance" {
		t.Errorf("with node 5 down: got %+v", h)
	}
	for name, remedy := range map[string]func(*topology.Topology) (topology.Topology, error){
		"attach": startJob(topology.KindAttach, 5), "rebalance": startJob(topology.KindRebalance),
	} {
		repaired := applyChanges(t, top, remedy, completeJob)
		if s := NewFaultTolerance(repaired, func(kv.NodeID) bool { return true }, never, nil); s.UnderReplicated != nil || s.Writes.Nodes != 1 || repaired.Job != nil {
			t.Errorf("%s does not help: %+v, %+v", name, s.UnderReplicated, repaired.Job)
		}
	}
}

// Namespaces whose R and W differ from the cluster's get their own line.
func TestDescribeNamespaceTolerance(t *testing.T) {
	top := applyChanges(t, newFiveNodeTopology(t),
		func(top *topology.Topology) (topology.Topology, error) {
			return top.UpdateNamespace([]byte("cart:"), topology.NamespaceUpdate{R: 1, W: 2}, 1)
		},
		func(top *topology.Topology) (topology.Topology, error) {
			var none []topology.KeyCount
			for _, n := range top.Nodes {
				none = append(none, topology.KeyCount{Node: n.ID, Epoch: top.Epoch})
			}
			return top.CommitModeChange(none)
		})
	s := NewFaultTolerance(top, func(id kv.NodeID) bool { return id != 5 }, func(kv.NodeID) bool { return false }, nil)
	want := "cart: (always writable): tolerates 3 node failures; acknowledged writes survive 1 disk failure"
	if !slices.Contains(s.Describe(), api.Detail{Label: "namespaces", Text: want}) {
		t.Errorf("missing: %s\n%v", want, s.Describe())
	}
	many := api.NamespaceTolerance{Prefixes: []string{"a", "b", "c", "d", "e", "f"}, Mode: "strong", Nodes: -1}
	s.Namespaces = []api.NamespaceTolerance{many}
	want = "a, b, c, d and 2 more (strong): some keys are unavailable"
	if !slices.Contains(s.Describe(), api.Detail{Label: "namespaces", Text: want}) {
		t.Errorf("missing: %s\n%v", want, s.Describe())
	}
}

// describeAll returns a label and a text for each finding and each detail.
func describeAll(ft *api.FaultTolerance) (lines [][2]string) {
	for _, f := range ListFaults(ft) {
		lines = append(lines, [2]string{finding.Label(f), f.Describe()})
	}
	for _, d := range ft.Describe() {
		lines = append(lines, [2]string{d.Label, d.Text})
	}
	return lines
}
