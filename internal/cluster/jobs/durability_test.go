package jobs

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestPlanWarnsAboutLessDurableReceivers(t *testing.T) {
	top := topology.New(1, 16, 2, 1, 2, topology.Node{ID: 1, Weight: 1})
	next, err := top.Join(topology.Node{ID: 2, Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	p, err := next.Plan(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ first, second, wantLoss string }{
		{"disk always", "disk always", ""},
		{"memory ", "memory ", ""},
		{"disk off", "disk off", ""},
		{"memory ", "disk always", ""}, // the receiver is more durable
		{"disk off", "disk interval", ""},
		{" ", "memory ", ""},
		{"disk always", " ", ""}, // another release, which reports no settings
		{"disk always", "memory ", "all its data when its process exits (--store memory)"},
		{"disk off", "memory ", "all its data when its process exits (--store memory)"},
		{"disk always", "disk off", "recent writes in a power failure (--sync off)"},
		{"disk always", "disk interval", "recent writes in a power failure (--sync interval)"},
	} {
		loads := make([]topology.NodeLoad, 2)
		for i, s := range []string{test.first, test.second} {
			loads[i].Node = kv.NodeID(i + 1)
			loads[i].Store, loads[i].Sync, _ = strings.Cut(s, " ")
		}
		want := ""
		if test.wantLoss != "" {
			want = fmt.Sprintf("node 0000000000000002 can lose %s, unlike other nodes, and may be one of the 2 replicas that acknowledge a write", test.wantLoss)
		}
		if got := strings.Join(durabilityWarnings(&p, loads), "; "); got != want {
			t.Errorf("%+v: %q", test, got)
		}
	}
}
