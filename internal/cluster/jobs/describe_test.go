package jobs

import (
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestGiveUpWarningNamesNodes(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	p, err := top.Plan(topology.Change{Kind: topology.KindRebalance}, nil)
	if err != nil {
		t.Fatal(err)
	}
	p.GivenUpBuckets = 3
	if w := planWarnings(&top, &p, nil); len(w) != 1 || !strings.HasSuffix(w[0], "if the lost data can be recovered") {
		t.Errorf("%q", w)
	}
	p.Change.Nodes = []kv.NodeID{7, 8}
	if w := planWarnings(&top, &p, nil); len(w) != 1 || !strings.HasSuffix(w[0], "if 0000000000000007 or 0000000000000008 can be recovered") {
		t.Errorf("%q", w)
	}
}

func TestWaitReasonsListDeferredBuckets(t *testing.T) {
	o := New(Config{Nodes: fakeNodes{reachable: map[kv.NodeID]bool{1: true, 2: true}}, Now: func() int64 { return 0 }})
	top := topology.New(1, 16, 2, 1, 2, topology.Node{ID: 1, Weight: 1})
	apply := newApplier(t, &top)
	reasons := func() []string {
		all, _, _ := o.waitReasons(&top)
		return all
	}
	mentionsDeferred := func() bool {
		return slices.ContainsFunc(reasons(), func(s string) bool { return strings.Contains(s, " deferred buckets ") })
	}
	apply(top.Join(topology.Node{ID: 2, Weight: 1}))
	apply(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1))
	apply(top.AdvanceMigrations(nil, nil, 8, nil), nil)
	if mentionsDeferred() {
		t.Errorf("no bucket is deferred, but got %q", reasons())
	}
	b := kv.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) > 0 }))
	next, _ := top.RenewEpochs([]topology.EpochRenewal{{Bucket: b, Epoch: top.Route(b).Epoch}})
	apply(next, nil)
	if !mentionsDeferred() {
		t.Errorf("deferred buckets not listed while others migrate: %q", reasons())
	}
	for top.CountMigrating() > 0 {
		var all []kv.Bucket
		for b := range kv.Bucket(top.Buckets) {
			all = append(all, b)
		}
		apply(top.AdvanceMigrations(all, all, 16, nil), nil)
	}
	if !mentionsDeferred() || !slices.ContainsFunc(reasons(), func(s string) bool { return strings.Contains(s, "to drop its old copies") }) {
		t.Errorf("deferred buckets not listed after the others finished: %q", reasons())
	}
}

// The warning blames zones only if the cluster has zones.
func TestUnevenShareWarningGivesReason(t *testing.T) {
	share := topology.NodeChange{Node: 7, ReplicasAfter: 4, IdealAfter: 10}
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for _, c := range []struct {
		kind   topology.ChangeKind
		zones  *topology.ToleranceChange
		reason string
	}{
		{topology.KindReplace, &topology.ToleranceChange{},
			"only the old node's buckets move; run 'unkai rebalance' to even out the data"},
		{topology.KindReplace, nil, "only the old node's buckets move; run 'unkai rebalance' to even out the data"},
		{topology.KindWeigh, &topology.ToleranceChange{},
			"replicas must be in different zones, and the zones differ in total weight"},
		{topology.KindWeigh, nil, "some buckets cannot move"},
	} {
		p := topology.Plan{Kind: c.kind, Nodes: []topology.NodeChange{share}, Zones: c.zones}
		want := "node 0000000000000007 will store 40 % of the target for its weight: " + c.reason
		if w := planWarnings(&top, &p, nil); !slices.Contains(w, want) {
			t.Errorf("%s, zones %v: %q", c.kind, c.zones, w)
		}
	}
}
