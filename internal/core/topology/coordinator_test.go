package topology

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// coordinatorOrder returns the nodes that coordinate key as one after another fails.
func coordinatorOrder(top *Topology, key string, r *Route) (order []kv.NodeID) {
	for {
		id := top.Coordinator(Place{Route: r, Namespace: top.Namespace([]byte(key))}, func(id kv.NodeID) bool { return !slices.Contains(order, id) })
		if id == 0 {
			return order
		}
		order = append(order, id)
	}
}

func TestCoordinatorsStartInTheHomeZone(t *testing.T) {
	top := newSettingsCluster(t, 5)
	for i, zone := range []string{"a", "b", "b", "c", "d"} {
		top.Nodes[i].Zone = zone
	}
	top = mustUpdate(t, top, "b:", NamespaceUpdate{Home: new("b")})
	top = mustUpdate(t, top, "other:", NamespaceUpdate{R: 1, W: 1})
	withDefault := mustUpdate(t, top, "", NamespaceUpdate{Home: new("c")})
	id := top.NodeIDs()
	a, b1, b2, c, d := id[0], id[1], id[2], id[3], id[4]
	for _, test := range []struct {
		name          string
		top           *Topology
		key           string
		members, want []kv.NodeID // Members after the third are joining
	}{
		{"no home", &top, "k", []kv.NodeID{a, b1, c}, []kv.NodeID{a, b1, c}},
		{"home", &top, "b:k", []kv.NodeID{c, a, b1}, []kv.NodeID{b1, c, a}},
		{"two replicas at home", &top, "b:k", []kv.NodeID{a, b2, b1}, []kv.NodeID{b2, b1, a}},
		{"no replica at home", &top, "b:k", []kv.NodeID{d, a, c}, []kv.NodeID{d, a, c}},
		{"joining replica at home", &top, "b:k", []kv.NodeID{d, a, c, b1}, []kv.NodeID{d, a, c}},
		{"retired seat", &top, "k", []kv.NodeID{0, a, c}, []kv.NodeID{a, c}},
		{"cluster's home", &withDefault, "k", []kv.NodeID{a, b1, c}, []kv.NodeID{c, a, b1}},
		{"namespace without a home", &withDefault, "other:k", []kv.NodeID{a, b1, c}, []kv.NodeID{c, a, b1}},
		{"own home", &withDefault, "b:k", []kv.NodeID{a, c, b1}, []kv.NodeID{b1, a, c}},
	} {
		route := *test.top.Route(0)
		route.Members = test.members
		if got := coordinatorOrder(test.top, test.key, &route); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
	key := []byte("b:k")
	if n := testing.AllocsPerRun(10, func() { top.PrimaryCoordinator(top.Locate(&kv.Op{Key: key})) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestHomeNodeAppliesToStrongKeysWithoutHomeZone(t *testing.T) {
	top := newSettingsCluster(t, 3)
	top.Nodes[0].Zone = "a"
	top = mustUpdate(t, top, "a:", NamespaceUpdate{Home: new("a")})
	top = mustUpdate(t, top, "cart:", NamespaceUpdate{R: 1, W: 1})
	id := top.Nodes[2].ID
	top, err := top.SetHomeNode(id)
	if err != nil {
		t.Fatal(err)
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	decoded, err := Decode(top.Encode())
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]Home{"k": {Node: id}, "a:k": {Zone: "a"}, "cart:k": {}} {
		if got := decoded.HomeOf(decoded.Locate(&kv.Op{Key: []byte(key)})); got != want {
			t.Errorf("%s: got %v, want %v", key, got, want)
		}
	}
}

func TestHomeNodeMustBeMember(t *testing.T) {
	top := newSettingsCluster(t, 3)
	if _, err := top.SetHomeNode(12345); err == nil {
		t.Error("an unknown node became the home node")
	}
}
