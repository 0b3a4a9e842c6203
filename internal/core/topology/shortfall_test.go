package topology

import (
	"slices"
	"testing"
)

// A shortfall describes the bucket with the fewest failure domains, and among those the fewest replicas.
func TestShortfallDescribesTheWorstBucket(t *testing.T) {
	zonedCluster := func(sets ...string) *Topology {
		top := clusterOf(5, sets...)
		for i, zone := range []string{"a", "a", "a", "b", "c"} {
			top.Nodes[i].Zone = zone
		}
		top.W = 3
		return &top
	}
	worstFirst := []struct{ set, text string }{
		{"1", "1 replica"},
		{"12", "2 replicas in 1 zone"},
		{"123", "3 replicas in 1 zone"},
		{"14", "2 replicas"},
		{"124", "3 replicas in 2 zones"},
	}
	for i, first := range worstFirst {
		for j, second := range worstFirst {
			after := zonedCluster(first.set, second.set, "145", "145")
			p := Plan{Shortfall: zonedCluster("145").computeShortfall(Change{}, after), next: *after}
			want := "the keys of 8 of 16 buckets would keep " + worstFirst[min(i, j)].text +
				", fewer than the 3 that the write quorum requires"
			if got := p.DescribeShortfall(); got != want {
				t.Errorf("%s and %s: got %q, want %q", first.set, second.set, got, want)
			}
		}
	}
}

// A shortfall refers to the largest W that any key uses.
func TestShortfallUsesTheLargestWriteQuorum(t *testing.T) {
	following := withPrefix("a", followingNamespace)
	for _, test := range []struct {
		namespaces []Namespace
		want       string // Empty for no shortfall
	}{
		{nil, "2 that the write quorum"},
		{[]Namespace{eventualNamespace}, ""},
		{[]Namespace{eventualNamespace, following}, "2 that the write quorum"},
		{[]Namespace{strongNamespace}, "3 that the write quorum"},
		{[]Namespace{withPrefix("a", Namespace{R: 2, W: 2})}, "2 that the write quorum"},
		{[]Namespace{withPrefix("a", strongNamespace)}, `3 that namespace "a"`},
	} {
		top := clusterOf(3, "123")
		top.Namespaces = test.namespaces
		p, err := top.Plan(changeOf(KindDetach, 2, 3), nil)
		if err != nil || (p.Shortfall.Buckets == 0) != (test.want == "") {
			t.Fatalf("%+v: got %+v, %v", test.namespaces, p.Shortfall, err)
		}
		want := "each key would keep 1 replica, fewer than the " + test.want + " requires"
		if got := p.DescribeShortfall(); test.want != "" && got != want {
			t.Errorf("%+v: got %q, want %q", test.namespaces, got, want)
		}
	}

	// A change of N replaces the configured W, also in the namespaces that follow it.
	single := clusterOf(1, "1")
	single.Namespaces = []Namespace{following}
	if p, err := single.Plan(Change{Kind: KindReplicas, Replicas: 1}, nil); err != nil || p.Shortfall.W != 1 {
		t.Errorf("got %+v, %v, want W=1", p.Shortfall, err)
	}
}

// The replicas that a change does not give up count as lost when it drops them.
func TestShortfallCountsReplicasThatAreNotGivenUp(t *testing.T) {
	top, after := clusterOf(3, "123"), clusterOf(3, "3")
	for _, givenUp := range []nodeList{{1}, {1, 2}} {
		got := top.computeShortfall(Change{Nodes: givenUp, GiveUpLost: true}, &after)
		if (got.Buckets > 0) != (len(givenUp) == 1) {
			t.Errorf("gave up %v: got %+v", givenUp, got)
		}
	}
}

func TestNamespaceTolerancesCombineEqualQuorums(t *testing.T) {
	top := clusterOf(3, "123")
	for i, q := range [][2]int{{2, 2}, {2, 3}, {3, 2}, {1, 1}, {2, 1}, {1, 2}, {2, 3}} {
		top.Namespaces = append(top.Namespaces, Namespace{Prefix: []byte{'a' + byte(i)}, R: q[0], W: q[1]})
	}
	var got []string
	for _, tolerance := range top.NamespaceTolerances(isNotIn(nil), nil) {
		var prefixes []byte
		for _, ns := range tolerance.Namespaces {
			prefixes = append(prefixes, ns.Prefix...)
		}
		got = append(got, string(prefixes))
	}
	if want := []string{"bg", "c", "d", "e", "f"}; !slices.Equal(got, want) {
		t.Errorf("got the groups %q, want %q", got, want)
	}
}
