package topology

import (
	"errors"
	"testing"
)

// An R and W that are always-writable with the new N could become strong if the job were cancelled.
func TestReplicasJobBlocksNamespaceChanges(t *testing.T) {
	before := mustSetNamespace(t, newNamespaceCluster(t, 5), "cart:", 1, 1)
	top := mustSeal(t)(before.StartJob(Change{Kind: KindReplicas, Replicas: 5}, nil, 1))
	for _, to := range [][2]int{{2, 3}, {5, 5}, {1, 2}} {
		if _, err := top.SetNamespace([]byte("cart:"), to[0], to[1], 1); !errors.Is(err, ErrReplicasChanging) {
			t.Errorf("R and W %v during the job: got %v, want ErrReplicasChanging", to, err)
		}
	}
	cancelled := mustSeal(t)(top.CancelJob())
	if n := cancelled.Namespace([]byte("cart:1")); cancelled.N != before.N || cancelled.Mode(n) != Eventual {
		t.Errorf("cancelled, with N of %d keys are %s", cancelled.N, cancelled.Mode(n))
	}
	mustSeal(t)(cancelled.SetNamespace([]byte("cart:"), 1, 2, 1))
}

// N can change only if the cluster uses majorities, and every namespace keeps its guarantees.
func TestReplicationFactorChangeChecksQuorums(t *testing.T) {
	named := func(r, w int) []Namespace { return []Namespace{{Prefix: []byte("a"), R: r, W: w}} }
	changing := withPrefix("a", followingNamespace)
	changing.Change = &ModeChange{R: 1, W: 1}
	for _, test := range []struct {
		r, w       int // Of the cluster, which has N=3
		namespaces []Namespace
		n          int
		want       string
	}{
		{2, 2, nil, 4, ""},
		{2, 2, nil, 0, "N must be from"},
		{2, 2, nil, maxReplicas + 1, "N must be from"},
		{3, 2, nil, 4, "majorities"},
		{2, 3, nil, 4, "majorities"},
		{2, 2, []Namespace{withPrefix("a", followingNamespace)}, 4, ""},
		{2, 2, []Namespace{changing}, 4, `namespace "a"`},
		{2, 2, named(2, 2), 2, ""},
		{2, 2, named(3, 2), 2, `namespace "a"`},
		{2, 2, named(2, 3), 2, `namespace "a"`},
		{2, 2, named(2, 2), 4, `namespace "a"`},
		{2, 2, []Namespace{eventualNamespace}, 1, "keys without a namespace"},
	} {
		top := clusterOf(4, "123")
		top.R, top.W, top.Namespaces = test.r, test.w, test.namespaces
		next, err := top.Apply(Change{Kind: KindReplicas, Replicas: test.n})
		if !hasErrorText(err, test.want) {
			t.Errorf("%+v: got %v", test, err)
		} else if err == nil && len(sealed(t, next).ReplicaSets[0].Joining) != test.n {
			t.Errorf("%+v: got the set %s", test, formatSet(next.ReplicaSets[0]))
		}
	}
}
