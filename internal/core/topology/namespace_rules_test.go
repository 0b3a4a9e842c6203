package topology

import (
	"errors"
	"slices"
	"testing"
)

// A new namespace inherits Siblings from its parent, unless it has its own quorums.
func TestNewNamespaceInheritsSiblings(t *testing.T) {
	for _, hasSiblings := range []bool{false, true} {
		for _, update := range []NamespaceUpdate{{}, {R: 1}, {W: 1}} {
			top := clusterOf(3, "123")
			top.Namespaces = []Namespace{{Prefix: []byte("a"), R: 1, W: 1, Siblings: hasSiblings}}
			child := mustUpdate(t, top, "ab", update).Namespaces[1]
			if child.Siblings != (hasSiblings && update == NamespaceUpdate{}) {
				t.Errorf("parent %+v, update %+v: got %+v", top.Namespaces[0], update, child)
			}
		}
	}
}

// An update leaves no default namespace that has no effect, unless the operator creates it with explicit quorums.
func TestDefaultNamespaceExistsOnlyWithAnEffect(t *testing.T) {
	for _, test := range []struct {
		before []Namespace
		update NamespaceUpdate
		exists bool
	}{
		{nil, NamespaceUpdate{}, false},
		{nil, NamespaceUpdate{Siblings: new(false)}, false},
		{nil, NamespaceUpdate{Siblings: new(true)}, true},
		{nil, NamespaceUpdate{Evict: new(true)}, true},
		{nil, NamespaceUpdate{R: 2}, true},
		{nil, NamespaceUpdate{W: 2}, true},
		{[]Namespace{{R: 2, W: 3}}, NamespaceUpdate{}, true},
		{[]Namespace{{R: 3, W: 2}}, NamespaceUpdate{}, true},
		{[]Namespace{{R: 2, W: 3}}, NamespaceUpdate{W: 2}, false},
		{[]Namespace{{R: 2, W: 3}}, NamespaceUpdate{W: 2, Siblings: new(true)}, true},
	} {
		top := clusterOf(3, "123")
		top.Namespaces = test.before
		if next := mustUpdate(t, top, "", test.update); (next.DefaultNamespace() != nil) != test.exists {
			t.Errorf("%+v: got %+v", test, next.Namespaces)
		}
	}
}

func TestWhatBlocksNamespaceChanges(t *testing.T) {
	top := clusterOf(3, "123")
	top.Job = &Job{Kind: KindRebalance}
	if _, err := top.SetNamespace([]byte("a"), 1, 4, 1); !hasErrorText(err, "from 1 to N") {
		t.Errorf("with W above N: %v", err)
	}
	top = mustSeal(t)(top.SetNamespace([]byte("a"), 1, 1, 1)) // A job that keeps N does not block it.
	if _, err := top.SetSiblings([]byte("a"), true); !errors.Is(err, ErrModeChanging) {
		t.Errorf("during a mode change: %v", err)
	}
}

// The queries about caches agree with the namespace of each key, before and after a removal.
func TestEvictionQueriesMatchTheKeys(t *testing.T) {
	cache := strongNamespace
	cache.Evict = true
	for _, list := range namespaceTables(strongNamespace, cache) {
		table := NamespaceTable{Namespaces: list, lookup: newNamespaceLookup(list)}
		for _, key := range sampleKeys {
			isRemoved := func(ns Namespace) bool { return slices.Equal(ns.Prefix, key) }
			rest := slices.DeleteFunc(slices.Clone(list), isRemoved)
			before, after := longestMatch(list, key).Evict, longestMatch(rest, key).Evict
			if table.IsEvictable(key) != before || table.RemovalEnablesEviction(key) != (after && !before) {
				t.Errorf("%+v: %q is evictable: %t, and after its removal: %t", list, key, before, after)
			}
		}
	}
}

func TestHomeNeedsNodeThatStays(t *testing.T) {
	top := clusterOf(4, "123")
	for i, zone := range []string{"b", "a", "b", "c"} {
		top.Nodes[i].Zone = zone
	}
	top.Nodes[3].State = Leaving
	_, err := top.UpdateNamespace([]byte("x"), NamespaceUpdate{Home: new("c")}, 1)
	if !hasErrorText(err, `zones are ["a" "b"]`) {
		t.Error(err)
	}
}

// SetQuorum keeps the mode of every namespace, and leaves its quorums valid.
func TestSetQuorumChecksNamespaces(t *testing.T) {
	changing := strongNamespace
	changing.Change = &ModeChange{R: 1, W: 1}
	for _, test := range []struct {
		namespace Namespace
		n, r, w   int
		want      string
	}{
		{withPrefix("a", followingNamespace), 5, 3, 3, ""},
		{withPrefix("a", Namespace{R: 2, W: 2}), 5, 3, 3, "mode of namespace"},
		{withPrefix("", Namespace{R: 2, W: 2}), 5, 3, 3, ""},
		{withPrefix("a", strongNamespace), 2, 2, 2, "from 1 to N"},
		{withPrefix("a", changing), 3, 2, 2, "must not change their consistency mode"},
	} {
		top := clusterOf(1, "1")
		top.Namespaces = []Namespace{test.namespace}
		if _, err := top.SetQuorum(test.n, test.r, test.w); !hasErrorText(err, test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
