package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"unkai"
	"unkai/internal/core/quorum"
)

// named is a cluster of so many nodes with 3:2:2 that may have namespaces.
func named(t *testing.T, nodes int) Topology {
	t.Helper()
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top = sealed(t)(top.RaiseFeatureLevel(namespaceLevel))
	var ids []unkai.NodeID
	for id := unkai.NodeID(2); id <= unkai.NodeID(nodes); id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
		ids = append(ids, id)
	}
	if len(ids) > 0 {
		top = run(t, sealed(t)(top.StartJob(Change{Kind: KindAttach, Nodes: ids}, nil, 1)))
	}
	return top
}

// counted is what all members say who hold so many keys.
func counted(top *Topology, keys int64) (out []KeyCount) {
	for _, n := range top.Nodes {
		out = append(out, KeyCount{Node: n.ID, Epoch: top.Epoch, Keys: keys})
	}
	return out
}

// set gives a namespace an R and W, whatever it takes.
func set(t *testing.T, top Topology, prefix string, r, w int) Topology {
	t.Helper()
	top = sealed(t)(top.SetNamespace([]byte(prefix), r, w, 1))
	if top.ChangingNamespace() != nil {
		top = sealed(t)(top.CommitModeChange(counted(&top, 0)))
	}
	return top
}

// Of all namespaces that fit a key the longest is the one.
func TestTheLongestPrefixWins(t *testing.T) {
	letters := rapid.SampledFrom([]byte("ab\xff"))
	rapid.Check(t, func(t *rapid.T) {
		var list []Namespace
		for _, p := range rapid.SliceOfNDistinct(rapid.SliceOfN(letters, 0, 6), 0, 40, func(p []byte) string { return string(p) }).Draw(t, "prefixes") {
			list = append(list, Namespace{Prefix: p})
		}
		slices.SortFunc(list, func(a, b Namespace) int { return bytes.Compare(a.Prefix, b.Prefix) })
		top := Topology{Namespaces: list, lookup: newLookup(list)}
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
			if around := top.around(key); around != nil && len(around.Prefix) >= len(key) || got != nil && len(got.Prefix) < len(key) && around != got {
				t.Fatalf("around %q is %+v, and not %+v", key, around, got)
			}
		}
	})
}

func TestLookupsDoNotAllocate(t *testing.T) {
	top := set(t, set(t, named(t, 1), "cart:", 1, 1), "cart:old:", 2, 3)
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
		top := Topology{lookup: newLookup(list)}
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

// Keys are strong exactly if whoever reads or writes asks somebody who has taken the last write.
func TestRegimes(t *testing.T) {
	some := func(n, size int, yes func(quorum.Mask) bool) bool {
		for m := range quorum.FirstN(n) + 1 {
			if m.Count() == size && yes(m) {
				return true
			}
		}
		return false
	}
	for n := 1; n <= 5; n++ {
		for r := 1; r <= n; r++ {
			for w := 1; w <= n; w++ {
				misses := some(n, w, func(wrote quorum.Mask) bool {
					apart := func(m quorum.Mask) bool { return m&wrote == 0 }
					return some(n, r, apart) || some(n, w, apart)
				})
				if misses == (ModeOf(n, r, w) == Strong) {
					t.Errorf("%d:%d:%d is %s", n, r, w, ModeOf(n, r, w))
				}
			}
		}
	}
}

// A cluster may begin with R and W that make all keys always writable. Namespaces can be strong
// then, by majorities, and the others can become so while there are none.
func TestAllKeysAlwaysWritable(t *testing.T) {
	top := New(1, 16, 3, 1, 1, Node{ID: 1, Weight: 1})
	if err := top.Seal(); !errors.Is(err, ErrNamespacesUnsupported) {
		t.Errorf("before the upgrade is finished: %v", err)
	}
	top = sealed(t)(top.RaiseFeatureLevel(namespaceLevel))
	for id := unkai.NodeID(2); id <= 4; id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = run(t, sealed(t)(top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{2, 3, 4}}, nil, 1)))
	back, err := Decode(top.Encode())
	if err != nil || !back.IsEventual([]byte("x")) {
		t.Fatalf("sent to another node: %v", err)
	}
	alone := func(id unkai.NodeID) bool { return id == 1 }
	is := func(top *Topology, key string, always bool, r, w int) {
		t.Helper()
		gotR, gotW := top.KeyQuorum([]byte(key))
		if top.IsEventual([]byte(key)) != always || gotR != r || gotW != w {
			t.Errorf("%s: %v, %d and %d", key, top.IsEventual([]byte(key)), gotR, gotW)
		}
	}
	is(&top, "x", true, 1, 1)
	if n, r, w := top.Quorum(); n != 3 || r != 1 || w != 1 {
		t.Errorf("%d:%d:%d is in effect", n, r, w)
	}
	if h := top.Health(alone); h.CountUnavailable() != 0 || h.Reads.Nodes != 0 || len(h.CriticalNodes) != 1 {
		t.Errorf("one node is enough: %+v", h)
	}
	if h := top.Health(func(unkai.NodeID) bool { return false }); h.CountUnavailable() != 16 || len(h.Recoveries) != 4 || h.Recoveries[0].Recovered != 16 {
		t.Errorf("and needed: %+v", h)
	}
	p, err := top.Plan(Change{Kind: KindDetach, Nodes: []unkai.NodeID{2, 3, 4}}, nil)
	if err != nil || p.Shortfall.Buckets != 0 || p.ToleranceBefore != 3 || p.ToleranceAfter != 0 {
		t.Errorf("W is 1, and one is left: %+v, %v", p, err)
	}

	top = set(t, top, "stock:", 2, 2)
	is(&top, "x", true, 1, 1)
	is(&top, "stock:1", false, 2, 2)
	if h := top.Health(alone); h.CountUnavailable() != 16 {
		t.Errorf("strong keys need two: %+v", h)
	}
	if got := top.NamespaceTolerances(alone); len(got) != 1 || got[0].Nodes != 0 || got[0].Mode != Eventual {
		t.Errorf("%+v", got)
	}
	top = set(t, top, "", 1, 2)
	is(&top, "x", true, 1, 2)
	top = sealed(t)(top.RemoveNamespace(nil, 1))
	if top.ChangingNamespace() == nil {
		t.Fatal("keys became strong that may be there")
	}
	top = sealed(t)(top.CommitModeChange(counted(&top, 0)))
	is(&top, "x", false, 2, 2)
}

// One node may change N, R and W, and not what is promised of its keys.
func TestConfigureKeepsTheRegime(t *testing.T) {
	always := New(1, 16, 3, 1, 1, Node{ID: 1, Weight: 1})
	always = sealed(t)(always.RaiseFeatureLevel(namespaceLevel))
	always = set(t, always, "stock:", 2, 2)
	strong := named(t, 1)
	for _, c := range []struct {
		top     *Topology
		n, r, w int
		ok      bool
	}{
		{&always, 3, 1, 2, true}, {&always, 2, 1, 1, true}, {&always, 3, 2, 2, false}, {&always, 1, 1, 1, false},
		{&always, 5, 1, 1, false}, // of stock:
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

// What does not change a regime is done at once, and stops no bucket.
func TestSetAtOnce(t *testing.T) {
	top := named(t, 3)
	epoch := top.Route(0).Epoch
	top = sealed(t)(top.SetNamespace([]byte("stock:"), 1, 3, 1))
	ns := top.Namespace([]byte("stock:7"))
	if ns == nil || ns.R != 1 || ns.W != 3 || top.Mode(ns) != Strong || top.Namespace([]byte("stock")) != nil {
		t.Fatalf("%+v", ns)
	}
	top = sealed(t)(top.SetNamespace([]byte("stock:"), 2, 2, 1))
	if ns = top.Namespace([]byte("stock:7")); ns.R != 2 || len(top.Namespaces) != 1 {
		t.Errorf("%+v of %d", ns, len(top.Namespaces))
	}
	top = sealed(t)(top.RemoveNamespace([]byte("stock:"), 1))
	if top.Namespaces != nil || top.Route(0).Epoch != epoch {
		t.Errorf("%+v in epoch %d, after %d", top.Namespaces, top.Route(0).Epoch, epoch)
	}
	if _, err := top.RemoveNamespace([]byte("stock:"), 1); !errors.Is(err, ErrNoNamespace) {
		t.Error(err)
	}
}

// A regime changes when all members have said, under it, that they hold no keys; and a change
// that is cancelled leaves the namespaces as they were.
func TestARegimeChanges(t *testing.T) {
	base := named(t, 3)
	cart, item := []byte("cart:"), []byte("cart:1")
	type step = func(*Topology) (Topology, error)
	toWritable := func(t *Topology) (Topology, error) { return t.SetNamespace(cart, 1, 1, 5) }
	toStrong := func(t *Topology) (Topology, error) { return t.SetNamespace(cart, 2, 3, 5) }
	remove := func(t *Topology) (Topology, error) { return t.RemoveNamespace(cart, 5) }
	writable := set(t, base, "cart:", 1, 2)
	for name, c := range map[string]struct {
		top  Topology
		step step
		r, w int // afterwards; 0: there is none
	}{
		"new":               {base, toWritable, 1, 1},
		"to strong":         {writable, toStrong, 2, 3},
		"removed":           {writable, remove, 0, 0},
		"to writable":       {set(t, base, "cart:", 2, 3), toWritable, 1, 1},
		"removed in around": {set(t, set(t, base, "ca", 1, 1), "cart:", 2, 3), remove, 1, 1},
	} {
		before := c.top.Namespace(item)
		next := sealed(t)(c.step(&c.top))
		ns := next.Namespace(item)
		if r, w := c.top.quorumOf(before); ns == nil || ns.Change == nil || ns.R != r || ns.W != w || ns.Change.Deadline != 5+regimeChangeLimit {
			t.Errorf("%s: it changes to %+v from %+v", name, ns, before)
			continue
		}
		if next.Route(0).Epoch != next.Epoch {
			t.Errorf("%s: what was begun before is not refused", name)
		}
		for _, other := range []step{toWritable, toStrong, remove, func(t *Topology) (Topology, error) { return t.SetNamespace([]byte("x"), 2, 2, 1) }} {
			if _, err := other(&next); !errors.Is(err, ErrModeChanging) {
				t.Errorf("%s: another change meanwhile: %v", name, err)
			}
		}
		old, some := counted(&c.top, 0), counted(&next, 0)
		some[1].Keys = 1
		for what, counts := range map[string][]KeyCount{"nobody": nil, "all but one": counted(&next, 0)[1:], "all, before it began,": old} {
			if _, err := next.CommitModeChange(counts); err == nil || errors.Is(err, ErrNamespaceNotEmpty) {
				t.Errorf("%s: %s has counted: %v", name, what, err)
			}
		}
		if _, err := next.CommitModeChange(some); !errors.Is(err, ErrNamespaceNotEmpty) {
			t.Errorf("%s: one holds a key: %v", name, err)
		}
		cancelled := sealed(t)(next.CancelModeChange())
		if fmt.Sprint(cancelled.Namespaces) != fmt.Sprint(c.top.Namespaces) || (cancelled.Namespaces == nil) != (c.top.Namespaces == nil) {
			t.Errorf("%s: cancelled it is %+v, and was %+v", name, cancelled.Namespaces, c.top.Namespaces)
		}
		done := sealed(t)(next.CommitModeChange(counted(&next, 0)))
		if r, w := done.quorumOf(done.Namespace(item)); done.ChangingNamespace() != nil || done.Route(0).Epoch != done.Epoch || c.r > 0 && (r != c.r || w != c.w) {
			t.Errorf("%s: it became %+v", name, done.Namespaces)
		}
		if c.r == 0 && done.Namespaces != nil {
			t.Errorf("%s: %+v is left", name, done.Namespaces)
		}
	}
	if _, err := base.CancelModeChange(); err == nil {
		t.Error("nothing was cancelled")
	}
	if _, err := base.CommitModeChange(nil); err == nil {
		t.Error("nothing was switched")
	}
}

// That all values are shown stays so whatever R and W become, be it in another regime.
func TestSiblingsAreShown(t *testing.T) {
	top := set(t, named(t, 1), "cart:", 1, 1)
	cart := []byte("cart:")
	if top.Namespace(cart).Siblings {
		t.Error("unasked")
	}
	top = sealed(t)(top.SetSiblings(cart, true))
	for _, w := range []int{2, 3, 1} {
		if top = set(t, top, "cart:", 1, w); !top.Namespace(cart).Siblings || top.Namespace(cart).W != w {
			t.Errorf("with W=%d: %+v", w, top.Namespace(cart))
		}
	}
	top = sealed(t)(top.SetSiblings(cart, false))
	if top.Namespace(cart).Siblings {
		t.Error("they still are")
	}
	if _, err := top.SetSiblings([]byte("c"), true); !errors.Is(err, ErrNoNamespace) {
		t.Error(err)
	}
}

// What cannot be is refused, by a message that says what to do.
func TestNamespacesThatCannotBe(t *testing.T) {
	top := named(t, 1)
	for _, c := range []struct {
		prefix string
		r, w   int
		say    string
	}{
		{strings.Repeat("x", unkai.MaxKeyLen+1), 1, 1, "the maximum key length is"},
		{"my cart:", 1, 1, "must not contain spaces"},
		{"cart:\n", 1, 1, "must not contain spaces"},
		{"cart:", 0, 1, "from 1 to N"},
		{"cart:", 1, 4, "from 1 to N"},
	} {
		if _, err := top.SetNamespace([]byte(c.prefix), c.r, c.w, 1); err == nil || !strings.Contains(err.Error(), c.say) {
			t.Errorf("%.20q, %d, %d: %v", c.prefix, c.r, c.w, err)
		}
	}
	if _, err := top.SetNamespace([]byte("caf\xe9:"), 1, 1, 1); err != nil {
		t.Errorf("keys need not be UTF-8: %v", err)
	}
	early := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	if _, err := early.SetNamespace([]byte("cart:"), 1, 1, 1); err == nil || !strings.Contains(err.Error(), "unkai upgrade finish") {
		t.Errorf("before the upgrade is finished: %v", err)
	}
	all := New(1, 16, 3, 1, 3, Node{ID: 1, Weight: 1})
	all = sealed(t)(all.RaiseFeatureLevel(namespaceLevel))
	if _, err := all.SetNamespace([]byte("stock:"), 2, 2, 1); err == nil || !strings.Contains(err.Error(), "at least the cluster's") {
		t.Errorf("fewer accept than the cluster's W: %v", err)
	}
	one := set(t, top, "cart:", 1, 2)
	if _, err := one.SetQuorum(2, 1, 2); err == nil {
		t.Error("another N changes a regime")
	}
	for i := range MaxNamespaces {
		one.Namespaces = append(one.Namespaces, Namespace{Prefix: fmt.Appendf(nil, "d%04d", i), R: 1, W: 1})
	}
	one.Namespaces = one.Namespaces[:MaxNamespaces]
	if err := one.Seal(); err != nil {
		t.Fatal(err)
	}
	if _, err := one.SetNamespace([]byte("e"), 2, 2, 1); err == nil {
		t.Error("one more than there can be")
	}
	for what, list := range map[string][]Namespace{
		"twice":        {{Prefix: []byte("a"), R: 1, W: 1}, {Prefix: []byte("a"), R: 1, W: 1}},
		"out of order": {{Prefix: []byte("b"), R: 1, W: 1}, {Prefix: []byte("a"), R: 1, W: 1}},
		"same regime":  {{Prefix: []byte("a"), R: 1, W: 1, Change: &ModeChange{R: 1, W: 2}}},
	} {
		bad := top.next()
		if bad.Namespaces = list; bad.Seal() == nil {
			t.Errorf("%s: it is valid", what)
		}
	}
}

// Who is detached while it is gone may have taken always writable changes that nobody else has. It
// stays, without a share and in nobody's way, until it is back or what it has is given up.
func TestWhoMayHaveChangesStays(t *testing.T) {
	detach := func(top Topology, giveUp bool, gone ...unkai.NodeID) Topology {
		t.Helper()
		top = sealed(t)(top.StartJob(Change{Kind: KindDetach, Nodes: []unkai.NodeID{4}, GiveUpLost: giveUp}, nil, 1, gone...))
		if top.CountMigrating() > 0 {
			top = sealed(t)(top.arrived(), nil)
		}
		next, ok := top.AdvanceJob(nil, 1, gone...)
		if !ok || next.Job != nil {
			t.Fatalf("it does not end: %+v", next.Job)
		}
		return sealed(t)(next, nil)
	}
	member := func(top *Topology) bool { _, ok := top.Node(4); return ok }
	strong := named(t, 4)
	always := set(t, strong, "cart:", 1, 2)
	for name, top := range map[string]Topology{
		"strong keys":             detach(strong, false, 4),
		"it is alive":             detach(always, false),
		"what it has is given up": detach(always, true, 4),
	} {
		if member(&top) {
			t.Errorf("%s: it stays", name)
		}
	}
	top := detach(always, false, 4)
	if !member(&top) || len(top.HandoffPending()) != 1 || len(top.AttachedNodes()) != 3 {
		t.Fatalf("it does not stay: %+v", top.Nodes)
	}
	if _, ok := top.RemoveDrained(4); ok {
		t.Error("it leaves though it is gone")
	}
	if _, err := top.StartJob(Change{Kind: KindDetach, Nodes: []unkai.NodeID{4}}, nil, 1, 4); err == nil || !strings.Contains(err.Error(), "--give-up-lost") {
		t.Errorf("detached again: %v", err)
	}
	if back, ok := top.RemoveDrained(); !ok || member(&back) {
		t.Error("it is back, and stays")
	}
	if given := detach(top, true, 4); member(&given) {
		t.Error("it stays when what it has is given up")
	}
}
