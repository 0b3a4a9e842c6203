package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
)

// newNamespaceCluster returns a 3:2:2 cluster whose feature level supports namespaces.
func newNamespaceCluster(t *testing.T, nodes int) Topology {
	t.Helper()
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top, nil)
	var ids []kv.NodeID
	for id := kv.NodeID(2); id <= kv.NodeID(nodes); id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
		ids = append(ids, id)
	}
	if len(ids) > 0 {
		top = runJob(t, mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: ids}, nil, 1)))
	}
	return top
}

// keyCounts returns the same count for every member.
func keyCounts(top *Topology, keys int64) (out []KeyCount) {
	for _, n := range top.Nodes {
		out = append(out, KeyCount{Node: n.ID, Epoch: top.Epoch, Keys: keys})
	}
	return out
}

// mustSetNamespace sets a namespace's R and W and commits any resulting mode change.
func mustSetNamespace(t *testing.T, top Topology, prefix string, r, w int) Topology {
	t.Helper()
	top = mustSeal(t)(top.SetNamespace([]byte(prefix), r, w, 1))
	if top.ChangingNamespace() != nil {
		top = mustSeal(t)(top.CommitModeChange(keyCounts(&top, 0)))
	}
	return top
}

func TestLongestPrefixMatch(t *testing.T) {
	letters := rapid.SampledFrom([]byte("ab\xff"))
	rapid.Check(t, func(t *rapid.T) {
		var list []Namespace
		for _, p := range rapid.SliceOfNDistinct(rapid.SliceOfN(letters, 0, 6), 0, 40, func(p []byte) string { return string(p) }).Draw(t, "prefixes") {
			list = append(list, Namespace{Prefix: p})
		}
		slices.SortFunc(list, func(a, b Namespace) int { return bytes.Compare(a.Prefix, b.Prefix) })
		top := NamespaceTable{Namespaces: list, lookup: newNamespaceLookup(list)}
		for range 20 {
			key := rapid.SliceOfN(letters, 0, 8).Draw(t, "key")
			want := -1
			for i, ns := range list {
				if bytes.HasPrefix(key, ns.Prefix) && (want < 0 || len(ns.Prefix) > len(list[want].Prefix)) {
					want = i
				}
			}
			got := top.Namespace(key)
			if want < 0 && got != nil || want >= 0 && got != &list[want] {
				t.Fatalf("%q belongs to %+v, want number %d of %+v", key, got, want, list)
			}
			if parent := top.parentNamespace(key); parent != nil && len(parent.Prefix) >= len(key) || got != nil && len(got.Prefix) < len(key) && parent != got {
				t.Fatalf("parentNamespace(%q) = %+v, but the key's namespace is %+v", key, parent, got)
			}
		}
	})
}

func TestLookupsDoNotAllocate(t *testing.T) {
	top := mustSetNamespace(t, mustSetNamespace(t, newNamespaceCluster(t, 1), "cart:", 1, 1), "cart:old:", 2, 3)
	key := []byte("cart:old:7")
	if n := testing.AllocsPerRun(100, func() { top.Namespace(key) }); n > 0 || top.Namespace(key) == nil {
		t.Errorf("%v allocations for %+v", n, top.Namespace(key))
	}
}

func BenchmarkNamespace(b *testing.B) {
	for _, n := range []int{0, 1, 1000} {
		var list []Namespace
		for i := range n {
			list = append(list, Namespace{Prefix: fmt.Appendf(nil, "app%03d:", i)})
		}
		top := NamespaceTable{lookup: newNamespaceLookup(list)}
		for _, key := range []string{"app000:session:12345678", "user:12345678"} {
			b.Run(fmt.Sprintf("%d/%.3s", n, key), func(b *testing.B) {
				key := []byte(key)
				b.ReportAllocs()
				for b.Loop() {
					top.Namespace(key)
				}
			})
		}
	}
}

// Keys are strong if and only if every read and write quorum overlaps every write quorum.
func TestModeOf(t *testing.T) {
	anySubset := func(n, size int, pred func(quorum.Mask) bool) bool {
		for m := range quorum.FirstN(n) + 1 {
			if m.Count() == size && pred(m) {
				return true
			}
		}
		return false
	}
	for n := 1; n <= 5; n++ {
		for r := 1; r <= n; r++ {
			for w := 1; w <= n; w++ {
				misses := anySubset(n, w, func(wrote quorum.Mask) bool {
					isDisjoint := func(m quorum.Mask) bool { return m&wrote == 0 }
					return anySubset(n, r, isDisjoint) || anySubset(n, w, isDisjoint)
				})
				if misses == (ModeOf(n, r, w) == Strong) {
					t.Errorf("%d:%d:%d is %s", n, r, w, ModeOf(n, r, w))
				}
			}
		}
	}
}

// A cluster can start with all keys always-writable. Namespaces can still be strong, using
// majorities, and the default can become strong while it has no keys.
func TestAllKeysAlwaysWritable(t *testing.T) {
	top := mustSeal(t)(New(1, 16, 3, 1, 1, Node{ID: 1, Weight: 1}), nil)
	for id := kv.NodeID(2); id <= 4; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = runJob(t, mustSeal(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{2, 3, 4}}, nil, 1)))
	decoded, err := Decode(top.Encode())
	if err != nil || !decoded.IsEventual([]byte("x")) {
		t.Fatalf("after a round trip: %v", err)
	}
	alone := func(id kv.NodeID) bool { return id == 1 }
	checkKey := func(top *Topology, key string, eventual bool, r, w int) {
		t.Helper()
		gotR, gotW := top.KeyQuorum([]byte(key))
		if top.IsEventual([]byte(key)) != eventual || gotR != r || gotW != w {
			t.Errorf("%s: %v, %d and %d", key, top.IsEventual([]byte(key)), gotR, gotW)
		}
	}
	checkKey(&top, "x", true, 1, 1)
	if n, r, w := top.Quorum(); n != 3 || r != 1 || w != 1 {
		t.Errorf("%d:%d:%d is in effect", n, r, w)
	}
	if h := top.Health(alone); h.CountUnavailable() != 0 || h.Reads.Nodes != 0 || len(h.CriticalNodes) != 1 {
		t.Errorf("one node is enough: %+v", h)
	}
	if h := top.Health(func(kv.NodeID) bool { return false }); h.CountUnavailable() != 16 || len(h.Recoveries) != 4 || h.Recoveries[0].Recovered != 16 {
		t.Errorf("no node is alive: %+v", h)
	}
	p, err := top.Plan(Change{Kind: KindDetach, Nodes: []kv.NodeID{2, 3, 4}}, nil)
	if err != nil || p.Shortfall.Buckets != 0 || p.Tolerance.Before != 3 || p.Tolerance.After != 0 {
		t.Errorf("W is 1, and one is left: %+v, %v", p, err)
	}

	top = mustSetNamespace(t, top, "stock:", 2, 2)
	checkKey(&top, "x", true, 1, 1)
	checkKey(&top, "stock:1", false, 2, 2)
	if h := top.Health(alone); h.CountUnavailable() != 16 {
		t.Errorf("strong keys need two: %+v", h)
	}
	if got := top.NamespaceTolerances(alone, nil); len(got) != 1 || got[0].Nodes != 0 || got[0].Mode != Eventual {
		t.Errorf("%+v", got)
	}
	top = mustSetNamespace(t, top, "", 1, 2)
	checkKey(&top, "x", true, 1, 2)
	top = mustSeal(t)(top.RemoveNamespace(nil, 1))
	if top.ChangingNamespace() == nil {
		t.Fatal("the mode changed without counting keys")
	}
	top = mustSeal(t)(top.CommitModeChange(keyCounts(&top, 0)))
	checkKey(&top, "x", false, 2, 2)
}

// A single node can change N, R and W, but not the consistency mode of its keys.
func TestSetQuorumKeepsMode(t *testing.T) {
	eventual := New(1, 16, 3, 1, 1, Node{ID: 1, Weight: 1})
	eventual = mustSeal(t)(eventual, nil)
	eventual = mustSetNamespace(t, eventual, "stock:", 2, 2)
	strong := newNamespaceCluster(t, 1)
	for _, c := range []struct {
		top     *Topology
		n, r, w int
		ok      bool
	}{
		{&eventual, 3, 1, 2, true}, {&eventual, 2, 1, 1, true}, {&eventual, 3, 2, 2, false}, {&eventual, 1, 1, 1, false},
		{&eventual, 5, 1, 1, false}, // Changes the mode of stock:
		{&strong, 5, 3, 3, true}, {&strong, 3, 1, 1, false},
	} {
		next, err := c.top.SetQuorum(c.n, c.r, c.w)
		if err == nil {
			err = next.Seal()
		}
		if (err == nil) != c.ok {
			t.Errorf("%d:%d:%d: %v", c.n, c.r, c.w, err)
			continue
		}
		if r, w := next.KeyQuorum([]byte("x")); c.ok && (r != c.r || w != c.w || next.N != c.n) {
			t.Errorf("%d:%d:%d became %d:%d:%d", c.n, c.r, c.w, next.N, r, w)
		}
	}
}

func TestSetQuorumKeepsSiblings(t *testing.T) {
	top := New(1, 16, 3, 1, 1, Node{ID: 1, Weight: 1})
	top = mustSeal(t)(top, nil)
	top = mustSeal(t)(top.SetSiblings(nil, true))
	top = mustSeal(t)(top.SetQuorum(3, 1, 2))
	if !top.DefaultNamespace().Siblings {
		t.Error("a new W has turned Siblings off")
	}
}

// A change that keeps the mode is immediate and leaves bucket epochs unchanged.
func TestSetNamespaceWithSameModeIsImmediate(t *testing.T) {
	top := newNamespaceCluster(t, 3)
	epoch := top.Route(0).Epoch
	top = mustSeal(t)(top.SetNamespace([]byte("stock:"), 1, 3, 1))
	ns := top.Namespace([]byte("stock:7"))
	if ns == nil || ns.R != 1 || ns.W != 3 || top.Mode(ns) != Strong || top.Namespace([]byte("stock")) != nil {
		t.Fatalf("%+v", ns)
	}
	top = mustSeal(t)(top.SetNamespace([]byte("stock:"), 2, 2, 1))
	if ns = top.Namespace([]byte("stock:7")); ns.R != 2 || len(top.Namespaces) != 1 {
		t.Errorf("%+v of %d", ns, len(top.Namespaces))
	}
	top = mustSeal(t)(top.RemoveNamespace([]byte("stock:"), 1))
	if top.Namespaces != nil || top.Route(0).Epoch != epoch {
		t.Errorf("%+v in epoch %d, after %d", top.Namespaces, top.Route(0).Epoch, epoch)
	}
	if _, err := top.RemoveNamespace([]byte("stock:"), 1); !errors.Is(err, ErrNoNamespace) {
		t.Error(err)
	}
}

// A mode change commits once all members report zero keys in its epoch. Cancelling it restores the
// namespaces.
func TestModeChange(t *testing.T) {
	base := newNamespaceCluster(t, 3)
	cart, item := []byte("cart:"), []byte("cart:1")
	type step = func(*Topology) (Topology, error)
	toWritable := func(t *Topology) (Topology, error) { return t.SetNamespace(cart, 1, 1, 5) }
	toStrong := func(t *Topology) (Topology, error) { return t.SetNamespace(cart, 2, 3, 5) }
	remove := func(t *Topology) (Topology, error) { return t.RemoveNamespace(cart, 5) }
	writable := mustSetNamespace(t, base, "cart:", 1, 2)
	for name, c := range map[string]struct {
		top  Topology
		step step
		r, w int // After the change; 0 means no namespace
	}{
		"new":                 {base, toWritable, 1, 1},
		"to strong":           {writable, toStrong, 2, 3},
		"removed":             {writable, remove, 0, 0},
		"to writable":         {mustSetNamespace(t, base, "cart:", 2, 3), toWritable, 1, 1},
		"removed with parent": {mustSetNamespace(t, mustSetNamespace(t, base, "ca", 1, 1), "cart:", 2, 3), remove, 1, 1},
	} {
		before := c.top.Namespace(item)
		next := mustSeal(t)(c.step(&c.top))
		ns := next.Namespace(item)
		if r, w := c.top.QuorumOf(before); ns == nil || ns.Change == nil || ns.R != r || ns.W != w || ns.Change.Deadline != 5+modeChangeTimeout {
			t.Errorf("%s: got pending namespace %+v, previously %+v", name, ns, before)
			continue
		}
		if next.Route(0).Epoch != next.Epoch {
			t.Errorf("%s: the bucket epoch was not raised", name)
		}
		for _, other := range []step{toWritable, toStrong, remove, func(t *Topology) (Topology, error) { return t.SetNamespace([]byte("x"), 2, 2, 1) }} {
			if _, err := other(&next); !errors.Is(err, ErrModeChanging) {
				t.Errorf("%s: concurrent change: got %v, want ErrModeChanging", name, err)
			}
		}
		old, nonEmpty := keyCounts(&c.top, 0), keyCounts(&next, 0)
		nonEmpty[1].Keys = 1
		for desc, counts := range map[string][]KeyCount{"no member": nil, "all but one": keyCounts(&next, 0)[1:], "all, before it began,": old} {
			if _, err := next.CommitModeChange(counts); err == nil || errors.Is(err, ErrNamespaceNotEmpty) {
				t.Errorf("%s: %s has counted: %v", name, desc, err)
			}
		}
		if _, err := next.CommitModeChange(nonEmpty); !errors.Is(err, ErrNamespaceNotEmpty) {
			t.Errorf("%s: one holds a key: %v", name, err)
		}
		cancelled := mustSeal(t)(next.CancelModeChange())
		if fmt.Sprint(cancelled.Namespaces) != fmt.Sprint(c.top.Namespaces) || (cancelled.Namespaces == nil) != (c.top.Namespaces == nil) {
			t.Errorf("%s: after cancelling, got %+v, want %+v", name, cancelled.Namespaces, c.top.Namespaces)
		}
		done := mustSeal(t)(next.CommitModeChange(keyCounts(&next, 0)))
		if r, w := done.QuorumOf(done.Namespace(item)); done.ChangingNamespace() != nil || done.Route(0).Epoch != done.Epoch || c.r > 0 && (r != c.r || w != c.w) {
			t.Errorf("%s: it became %+v", name, done.Namespaces)
		}
		if c.r == 0 && done.Namespaces != nil {
			t.Errorf("%s: %+v is left", name, done.Namespaces)
		}
	}
	if _, err := base.CancelModeChange(); err == nil {
		t.Error("CancelModeChange succeeded without a pending change")
	}
	if _, err := base.CommitModeChange(nil); err == nil {
		t.Error("CommitModeChange succeeded without a pending change")
	}
}

func TestSiblingsSettingSurvivesQuorumChanges(t *testing.T) {
	top := mustSetNamespace(t, newNamespaceCluster(t, 1), "cart:", 1, 1)
	cart := []byte("cart:")
	if top.Namespace(cart).Siblings {
		t.Error("Siblings is on by default")
	}
	top = mustSeal(t)(top.SetSiblings(cart, true))
	for _, w := range []int{2, 3, 1} {
		if top = mustSetNamespace(t, top, "cart:", 1, w); !top.Namespace(cart).Siblings || top.Namespace(cart).W != w {
			t.Errorf("with W=%d: %+v", w, top.Namespace(cart))
		}
	}
	top = mustSeal(t)(top.SetSiblings(cart, false))
	if top.Namespace(cart).Siblings {
		t.Error("Siblings is still on")
	}
}

// The error messages must say how to fix the request.
func TestInvalidNamespacesAreRejected(t *testing.T) {
	top := newNamespaceCluster(t, 1)
	for _, c := range []struct {
		prefix  string
		r, w    int
		wantErr string
	}{
		{strings.Repeat("x", kv.MaxKeyLen+1), 1, 1, "the maximum key length is"},
		{"my cart:", 1, 1, "must not contain spaces"},
		{"cart:\n", 1, 1, "must not contain spaces"},
		{"cart:", -1, 1, "from 1 to N"},
		{"cart:", 1, 4, "from 1 to N"},
	} {
		if _, err := top.SetNamespace([]byte(c.prefix), c.r, c.w, 1); err == nil || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%.20q, %d, %d: %v", c.prefix, c.r, c.w, err)
		}
	}
	if _, err := top.SetNamespace([]byte("caf\xe9:"), 1, 1, 1); err != nil {
		t.Errorf("keys need not be UTF-8: %v", err)
	}
	all := New(1, 16, 3, 1, 3, Node{ID: 1, Weight: 1})
	all = mustSeal(t)(all, nil)
	if _, err := all.SetNamespace([]byte("stock:"), 2, 2, 1); err == nil || !strings.Contains(err.Error(), "at least the cluster's") {
		t.Errorf("fewer accept than the cluster's W: %v", err)
	}
	one := mustSetNamespace(t, top, "cart:", 1, 2)
	if _, err := one.SetQuorum(2, 1, 2); err == nil {
		t.Error("SetQuorum changed a namespace's mode")
	}
	for i := range MaxNamespaces {
		one.Namespaces = append(one.Namespaces, Namespace{Prefix: fmt.Appendf(nil, "d%04d", i), R: 1, W: 1})
	}
	one.Namespaces = one.Namespaces[:MaxNamespaces]
	if err := one.Seal(); err != nil {
		t.Fatal(err)
	}
	if _, err := one.SetNamespace([]byte("e"), 2, 2, 1); err == nil {
		t.Error("added more than MaxNamespaces namespaces")
	}
	for desc, list := range map[string][]Namespace{
		"twice":        {{Prefix: []byte("a"), R: 1, W: 1}, {Prefix: []byte("a"), R: 1, W: 1}},
		"out of order": {{Prefix: []byte("b"), R: 1, W: 1}, {Prefix: []byte("a"), R: 1, W: 1}},
		"same mode":    {{Prefix: []byte("a"), R: 1, W: 1, Change: &ModeChange{R: 1, W: 2}}},
	} {
		bad := top.cloneNext()
		if bad.Namespaces = list; bad.Seal() == nil {
			t.Errorf("%s: Seal succeeded", desc)
		}
	}
}

// A node that is detached while dead may hold the only copy of always-writable writes. It stays a
// member without buckets until it returns or its data is given up.
func TestDeadNodeStaysUntilHandoff(t *testing.T) {
	detach := func(top Topology, giveUp bool, dead ...kv.NodeID) Topology {
		t.Helper()
		top = mustSeal(t)(top.StartJob(Change{Kind: KindDetach, Nodes: []kv.NodeID{4}, GiveUpLost: giveUp}, nil, 1, dead...))
		if top.CountMigrating() > 0 {
			top = mustSeal(t)(top.afterMigrations(), nil)
		}
		next, ok := top.AdvanceJob(nil, 1, dead...)
		if !ok || next.Job != nil {
			t.Fatalf("the job did not finish: %+v", next.Job)
		}
		return mustSeal(t)(next, nil)
	}
	isMember := func(top *Topology) bool { _, ok := top.Node(4); return ok }
	strong := newNamespaceCluster(t, 4)
	eventual := mustSetNamespace(t, strong, "cart:", 1, 2)
	for name, top := range map[string]Topology{
		"strong keys":   detach(strong, false, 4),
		"node alive":    detach(eventual, false),
		"data given up": detach(eventual, true, 4),
	} {
		if isMember(&top) {
			t.Errorf("%s: the node is still a member", name)
		}
	}
	top := detach(eventual, false, 4)
	if !isMember(&top) || len(top.HandoffPending()) != 1 || len(top.AttachedNodes()) != 3 {
		t.Fatalf("the node is not awaiting handoff: %+v", top.Nodes)
	}
	if _, ok := top.RemoveDrained(4); ok {
		t.Error("the node was removed while dead")
	}
	if _, err := top.StartJob(Change{Kind: KindDetach, Nodes: []kv.NodeID{4}}, nil, 1, 4); err == nil || !strings.Contains(err.Error(), "--disk-lost") {
		t.Errorf("detached again: %v", err)
	}
	if back, ok := top.RemoveDrained(); !ok || isMember(&back) {
		t.Error("the node was not removed after it returned")
	}
	if givenUp := detach(top, true, 4); isMember(&givenUp) {
		t.Error("the node was not removed after its data was given up")
	}
}
