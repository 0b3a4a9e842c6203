package topology

import (
	"errors"
	"fmt"
	"testing"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
)

// taggedCluster changes the namespaces of a one-node topology.
type taggedCluster struct {
	t *testing.T
	*Topology
}

func newTaggedCluster(t *testing.T, prefixes ...string) *taggedCluster {
	first := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	c := &taggedCluster{t: t}
	c.adopt(first, nil)
	for _, prefix := range prefixes {
		c.adopt(c.setHashTags(prefix, true))
		c.commit()
	}
	return c
}

func (c *taggedCluster) adopt(next Topology, err error) {
	c.t.Helper()
	if err == nil {
		err = next.Seal()
	}
	if err != nil {
		c.t.Fatal(err)
	}
	c.Topology = &next
}

func (c *taggedCluster) setHashTags(prefix string, on bool) (Topology, error) {
	return c.UpdateNamespace([]byte(prefix), NamespaceUpdate{HashTags: &on}, 0)
}

func (c *taggedCluster) commit() {
	c.t.Helper()
	c.adopt(c.CommitModeChange([]KeyCount{{Node: 1, Epoch: c.Epoch}}))
}

func (c *taggedCluster) expectGroup(key, want string) {
	c.t.Helper()
	if got := c.GroupOf([]byte(key)); string(got) != want {
		c.t.Errorf("%q has the group %q, want %q", key, got, want)
	}
	if c.IsGroupName([]byte(key)) || want != "" && !c.IsGroupName([]byte(want)) {
		c.t.Errorf("IsGroupName does not tell the key %q from the group %q", key, want)
	}
}

func TestHashTagsChangeLikeTheMode(t *testing.T) {
	c := newTaggedCluster(t)
	c.adopt(c.setHashTags("a:", true))
	c.expectGroup("a:{t}", "")
	if _, err := c.CommitModeChange([]KeyCount{{Node: 1, Epoch: c.Epoch, Keys: 1}}); !errors.Is(err, ErrNamespaceNotEmpty) {
		t.Errorf("a namespace with a key: %v", err)
	}
	c.commit()
	c.expectGroup("a:{t}", "a: {t}")
	c.expectGroup("b:{t}", "")
	if !c.Namespaces[0].ClusterQuorum {
		t.Error("the namespace would block a change of the replication factor")
	}
	c.adopt(c.UpdateNamespace([]byte("a:"), NamespaceUpdate{Evict: new(true)}, 0))
	if c.ChangingNamespace() != nil {
		t.Error("another setting needs an empty namespace")
	}
	c.adopt(c.setHashTags("a:", false))
	c.expectGroup("a:{t}", "a: {t}")
	c.commit()
	c.expectGroup("a:{t}", "")
}

func TestNestedNamespaceTakesItsKeysAtTheCommit(t *testing.T) {
	c := newTaggedCluster(t, "")
	for _, on := range []bool{false, true} {
		c.adopt(c.setHashTags("b:", on))
		c.expectGroup("b:{t}", " {t}")
		c.commit()
		c.expectGroup("b:{t}", map[bool]string{true: "b: {t}"}[on])
		c.adopt(c.RemoveNamespace([]byte("b:"), 0))
		c.expectGroup("b:{t}", map[bool]string{true: "b: {t}"}[on])
		c.commit()
		c.expectGroup("b:{t}", " {t}")
	}
}

func TestHashTagsRejectWhatCannotWork(t *testing.T) {
	expect := func(want error) func(Topology, error) {
		return func(_ Topology, err error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	}
	c := newTaggedCluster(t, "a:")
	expect(ErrIndexOverGroups)(c.AddIndex(nil, "f"))
	expect(ErrIndexOverGroups)(c.AddIndex([]byte("a:b"), "f"))
	expect(ErrFlushSplitsGroups)(c.FlushKeys(FlushScope{Prefix: []byte("a:b")}, 0))
	expect(nil)(c.FlushKeys(FlushScope{Prefix: []byte("a:")}, 0))
	expect(nil)(c.FlushKeys(FlushScope{Prefix: []byte("a")}, 0))
	if _, err := c.SetNamespace([]byte("a:"), 1, 1, 0); err == nil {
		t.Error("an always-writable namespace has hash tags")
	}

	c.adopt(c.AddIndex([]byte("i:x"), "f"))
	c.adopt(c.FlushKeys(FlushScope{Prefix: []byte("f:x")}, 5))
	expect(ErrIndexOverGroups)(c.setHashTags("i:", true))
	expect(ErrFlushSplitsGroups)(c.setHashTags("f:", true))
	c.adopt(c.setHashTags("a:plain:", false))
	expect(ErrFlushSplitsGroups)(c.FlushKeys(FlushScope{Prefix: []byte("a:plain:")}, 0)) // Its keys are still in groups
	c.commit()
	c.adopt(c.AddIndex([]byte("a:plain:"), "f"))
	expect(ErrIndexOverGroups)(c.RemoveNamespace([]byte("a:plain:"), 0))

	// No group spans two databases.
	expect(nil)(newTaggedCluster(t, "").FlushKeys(FlushScope{Prefix: []byte("@redis:1:")}, 0))
}

func TestRecordPrefixes(t *testing.T) {
	c := newTaggedCluster(t, "a:")
	got := c.RecordPrefixes([][]byte{[]byte("a"), []byte("a:x"), []byte("a:y"), []byte("b:x")})
	if want := `["a" "a:x" "a:y" "b:x" "a: {"]`; fmt.Sprintf("%q", got) != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

// A lost write may have replaced a member, so the unique that a client still holds must not match.
func TestRecoveryReplacesTheUniquesOfMembers(t *testing.T) {
	v := View{Recovery: Recovery{CAS: uint64(kv.MakeBallot(1<<30, 0)), CASEpoch: 5, CASIsReversible: true}}
	old := uint64(kv.MakeBallot(2000, 1))
	var g hashtag.Group
	g.Put([]byte("k"), kv.Item{CAS: old})
	for _, epoch := range []kv.Epoch{4, 5} {
		record := kv.Item{Flags: hashtag.Flags, Value: g.Append(nil), CAS: v.VisibleCAS(epoch, old)}
		decoded, err := v.DecodeGroup(&record)
		if err != nil || decoded.Members[0].Item.CAS != v.VisibleCAS(epoch, old) {
			t.Errorf("epoch %d: got %+v, %v", epoch, decoded, err)
		}
	}
}

// A nested namespace without hash tags keeps its keys out of the groups, also while it changes its mode.
func TestPlainNamespaceInsideGroups(t *testing.T) {
	c := newTaggedCluster(t)
	c.adopt(c.setHashTags("a:plain:", false))
	if c.HasHashTags() {
		t.Error("a plain namespace has hash tags")
	}
	c.adopt(c.setHashTags("a:", true))
	c.commit()
	c.adopt(c.SetNamespace([]byte("a:plain:"), 1, 1, 0))
	c.adopt(c.AddIndex([]byte("a:plain:"), "f"))
	for key, want := range map[string]string{"a:{t}x": "a: {t}", "a:plain:{t}x": "a:plain:{t}x"} {
		if got := c.RecordOf([]byte(key)); string(got) != want {
			t.Errorf("%q is in the record %q, want %q", key, got, want)
		}
	}
	if got := c.RecordPrefixes([][]byte{[]byte("a:")}); len(got) != 1 {
		t.Errorf("the prefix of the namespace covers its groups, but got %q", got)
	}
}
