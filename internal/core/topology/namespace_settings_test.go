package topology

import (
	"reflect"
	"strings"
	"testing"
)

// newSettingsCluster returns a 3:2:2 cluster with node 1 in zone "a".
func newSettingsCluster(t *testing.T, nodes int) Topology {
	t.Helper()
	top := newNamespaceCluster(t, nodes)
	next := top.cloneNext()
	next.Nodes[0].Zone = "a"
	return mustSeal(t)(next, nil)
}

// mustUpdate applies an update and commits any resulting mode change.
func mustUpdate(t *testing.T, top Topology, prefix string, u NamespaceUpdate) Topology {
	t.Helper()
	top = mustSeal(t)(top.UpdateNamespace([]byte(prefix), u, 1))
	if top.ChangingNamespace() != nil {
		top = mustSeal(t)(top.CommitModeChange(keyCounts(&top, 0)))
	}
	return top
}

func TestUpdateChangesOnlyNamedSettings(t *testing.T) {
	base := newSettingsCluster(t, 3)
	top := mustUpdate(t, base, "c:", NamespaceUpdate{R: 1, W: 2, Siblings: new(true), MaxTTL: new(int64(5000)), MaxBytes: new(int64(99)), Evict: new(true), Home: new("a"), Local: new(true)})
	want := NamespaceSettings{MaxTTL: 5000, MaxBytes: 99, Evict: true, Home: "a", Local: true}
	top = mustUpdate(t, top, "c:", NamespaceUpdate{W: 1, Siblings: new(true)})
	if ns := top.Namespace([]byte("c:1")); ns.NamespaceSettings != want || ns.R != 1 || ns.W != 1 {
		t.Errorf("after changing W: %+v", ns)
	}
	full, err := Decode(top.Encode())
	if err != nil || !reflect.DeepEqual(full.Namespaces, top.Namespaces) {
		t.Errorf("full encoding: %+v, %v", full, err)
	}
	patched, err := base.ApplyDelta(top.EncodeDelta(&base))
	if err != nil || !reflect.DeepEqual(patched.Namespaces, top.Namespaces) {
		t.Errorf("delta encoding: %+v, %v", patched, err)
	}

	top = mustSeal(t)(top.UpdateNamespace([]byte("c:x:"), NamespaceUpdate{MaxBytes: new(int64(7))}, 1))
	if ns := top.Namespace([]byte("c:x:1")); ns.NamespaceSettings != (NamespaceSettings{MaxBytes: 7}) || ns.R != 1 || ns.W != 1 || !ns.Siblings || ns.Change != nil {
		t.Errorf("a longer namespace must inherit only R, W and siblings: %+v", ns)
	}
	if !top.RemovalEnablesEviction([]byte("c:x:")) || top.RemovalEnablesEviction([]byte("c:")) || top.IsEvictable([]byte("c:x:1")) || !top.IsEvictable([]byte("c:1")) {
		t.Error("only c: is a cache")
	}

	top = mustUpdate(t, top, "c:", NamespaceUpdate{MaxTTL: new(int64(0)), MaxBytes: new(int64(0)), Evict: new(false), Home: new(""), Local: new(false)})
	if ns := top.Namespace([]byte("c:1")); ns.NamespaceSettings != (NamespaceSettings{}) || ns.R != 1 {
		t.Errorf("after clearing: %+v", ns)
	}
}

func TestInvalidNamespaceSettings(t *testing.T) {
	top := mustUpdate(t, newSettingsCluster(t, 3), "l:", NamespaceUpdate{R: 1, W: 1, Local: new(true)})
	for _, c := range []struct {
		prefix string
		update NamespaceUpdate
		want   string
	}{
		{"x", NamespaceUpdate{MaxTTL: new(int64(999))}, "maximum TTL"},
		{"x", NamespaceUpdate{MaxTTL: new(int64(MaxMaxTTL + 1))}, "maximum TTL"},
		{"x", NamespaceUpdate{MaxBytes: new(int64(-1))}, "maximum size"},
		{"x", NamespaceUpdate{Home: new("b")}, `zones are ["a"]`},
		{"x", NamespaceUpdate{Local: new(true)}, "always-writable"},
		{"l:", NamespaceUpdate{R: 2, W: 2}, "--local=false"},
	} {
		if _, err := top.UpdateNamespace([]byte(c.prefix), c.update, 1); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want %q", c.update, err, c.want)
		}
	}
}

func TestCancelledModeChangeKeepsSettings(t *testing.T) {
	top := mustUpdate(t, newSettingsCluster(t, 3), "c:", NamespaceUpdate{MaxBytes: new(int64(5))})
	changing := mustSeal(t)(top.UpdateNamespace([]byte("c:"), NamespaceUpdate{R: 1, W: 1, Evict: new(true), Local: new(true)}, 1))
	if changing.IsEvictable([]byte("c:1")) {
		t.Error("the settings took effect before the commit")
	}
	if got := mustSeal(t)(changing.CancelModeChange()); !reflect.DeepEqual(got.Namespaces, top.Namespaces) {
		t.Errorf("got %+v, want %+v", got.Namespaces, top.Namespaces)
	}
}

// Settings on the empty prefix leave its keys strong, and survive changes of the cluster's quorums.
func TestStrongDefaultNamespace(t *testing.T) {
	top := mustUpdate(t, newSettingsCluster(t, 5), "", NamespaceUpdate{Home: new("a")})
	top = mustUpdate(t, top, "c:", NamespaceUpdate{Evict: new(true)})
	if top.HasEventualKeys() || top.HomeZone(top.Namespace([]byte("c:1"))) != "a" {
		t.Errorf("%+v", top.Namespaces)
	}
	if kept := mustSetNamespace(t, top, "", 2, 2); kept.HomeZone(nil) != "a" {
		t.Error("setting the cluster's own quorums removed the home")
	}
	top = runJob(t, mustSeal(t)(top.StartJob(Change{Kind: KindReplicas, Replicas: 5}, nil, 1)))
	for _, key := range []string{"x", "c:1"} {
		if r, w := top.KeyQuorum([]byte(key)); r != 3 || w != 3 {
			t.Errorf("%s has R=%d and W=%d with 5 replicas", key, r, w)
		}
	}
	if top = mustUpdate(t, top, "", NamespaceUpdate{Home: new("")}); top.DefaultNamespace() != nil {
		t.Errorf("an empty default namespace remains: %+v", top.Namespaces)
	}

	single := mustUpdate(t, newSettingsCluster(t, 1), "", NamespaceUpdate{MaxTTL: new(int64(1000))})
	single = mustUpdate(t, single, "c:", NamespaceUpdate{Evict: new(true)})
	if single = mustSeal(t)(single.SetQuorum(1, 1, 1)); single.Namespace([]byte("x")).MaxTTL != 1000 || single.Namespace([]byte("c:")).W != 1 {
		t.Errorf("after SetQuorum: %+v", single.Namespaces)
	}
}

// When keys stop being evictable, every bucket gets a new epoch.
func TestProtectingKeysFencesEvictions(t *testing.T) {
	cache := mustUpdate(t, newSettingsCluster(t, 3), "c:", NamespaceUpdate{Evict: new(true)})
	for name, top := range map[string]Topology{
		"turned off":       mustUpdate(t, cache, "c:", NamespaceUpdate{Evict: new(false)}),
		"longer namespace": mustUpdate(t, cache, "c:keep:", NamespaceUpdate{MaxBytes: new(int64(1))}),
		"removed":          mustSeal(t)(cache.RemoveNamespace([]byte("c:"), 1)),
	} {
		if top.Route(0).Epoch != top.Epoch {
			t.Errorf("%s: the bucket has epoch %d, not %d", name, top.Route(0).Epoch, top.Epoch)
		}
	}
	if top := mustUpdate(t, cache, "c:", NamespaceUpdate{MaxBytes: new(int64(1))}); top.Route(0).Epoch != cache.Route(0).Epoch {
		t.Error("a new limit fenced the buckets")
	}
}
