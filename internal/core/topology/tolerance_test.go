package topology

import (
	"math/bits"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai"
	"unkai/internal/testenv"
)

// accidents are the fewest that destroy all replicas of a set: each destroys a zone that has
// a name, or a node. Nodes that are given up are destroyed already.
func accidents(t *Topology, set []unkai.Seat, lost []unkai.NodeID) int {
	var what []func(Node) bool
	var left []Node
	for _, n := range t.Nodes {
		if slices.Contains(lost, n.ID) {
			continue
		}
		what = append(what, func(m Node) bool { return m.ID == n.ID || n.Zone != "" && m.Zone == n.Zone })
		if slices.Contains(set, n.Seat) {
			left = append(left, n)
		}
	}
	fewest := len(what)
	for some := range uint(1) << len(what) {
		if bits.OnesCount(some) < fewest && !slices.ContainsFunc(left, func(n Node) bool {
			for i, destroys := range what {
				if some>>i&1 == 1 && destroys(n) {
					return false
				}
			}
			return true
		}) {
			fewest = bits.OnesCount(some)
		}
	}
	return fewest
}

// drawCluster is one of some nodes that hold their shares, with zones or without or both, some
// nodes that wait, and now and then one that has lost what it held.
func drawCluster(t *rapid.T) Topology {
	n := rapid.IntRange(1, 4).Draw(t, "n")
	w := rapid.IntRange(n/2+1, n).Draw(t, "w")
	zone := rapid.SampledFrom(rapid.SampledFrom([][]string{{""}, {"a", "b"}, {"a", "b", "c"}, {"", "a", "b"}}).Draw(t, "zones"))
	top := New(rapid.Uint64Min(1).Draw(t, "cluster"), 16, n, n, w, Node{ID: 1, Weight: 1, Zone: zone.Draw(t, "zone")})
	attached, waiting := rapid.IntRange(0, 5).Draw(t, "attached"), rapid.IntRange(0, 2).Draw(t, "waiting")
	var ids []unkai.NodeID
	for i := range attached + waiting {
		id := unkai.NodeID(i + 2)
		top = must(t)(top.Join(Node{ID: id, Weight: 1 + i%3, Zone: zone.Draw(t, "zone")}))
		if i < attached {
			ids = append(ids, id)
		}
	}
	if attached > 0 {
		top = must(t)(top.Attach(ids...))
		top = top.arrived()
	}
	if attached > 0 && rapid.IntRange(0, 3).Draw(t, "reborn") == 0 {
		top = must(t)(top.StartNewIncarnation(rapid.SampledFrom(top.Nodes).Draw(t, "who").ID))
	}
	return top
}

func drawChange(t *rapid.T, top *Topology) (c Change, gone []unkai.NodeID) {
	node := rapid.SampledFrom(top.Nodes)
	c.Kind = rapid.SampledFrom([]ChangeKind{KindAttach, KindDetach, KindDetach, KindReplace, KindWeigh, KindRebalance}).Draw(t, "kind")
	if c.Kind != KindRebalance {
		c.Nodes = []unkai.NodeID{node.Draw(t, "node").ID}
		if other := node.Draw(t, "other").ID; other != c.Nodes[0] && (c.Kind == KindReplace || rapid.Bool().Draw(t, "two")) {
			c.Nodes = append(c.Nodes, other)
		}
	}
	switch {
	case c.Kind == KindWeigh && rapid.Bool().Draw(t, "rezone"):
		c.Zone = new(rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "to"))
	case c.Kind == KindWeigh:
		c.Weight = rapid.IntRange(1, 4).Draw(t, "weight")
	case c.Kind == KindDetach && rapid.Bool().Draw(t, "dead"):
		gone = c.Nodes
		c.GiveUpLost = rapid.Bool().Draw(t, "give up")
	}
	return c, gone
}

// Whatever is asked for: a plan that does not say that keys are left with too few replicas
// leaves each of them with so many that fewer than W accidents lose nothing, or with as many
// as before; and what it says of the others is so.
func TestAPlanTellsWhoIsLeftWithTooFewReplicas(t *testing.T) {
	seen := map[bool]int{} // whether keys are left with too few
	check := func(t *rapid.T) {
		top := drawCluster(t)
		c, gone := drawChange(t, &top)
		loads := make([]NodeLoad, len(top.Nodes))
		for i, n := range top.Nodes {
			loads[i] = NodeLoad{Node: n.ID, Alive: !slices.Contains(gone, n.ID)}
		}
		p, err := top.Plan(c, loads)
		if err != nil {
			return
		}
		var lost []unkai.NodeID
		if c.GiveUpLost {
			lost = c.Nodes
		}
		after, buckets, least := p.next.arrived(), 0, len(top.Nodes)
		for b := range top.ReplicaSets {
			before, now := accidents(&top, top.ReplicaSets[b].Replicas, lost), accidents(&after, after.ReplicaSets[b].Replicas, nil)
			if now < min(before, top.W) {
				buckets, least = buckets+1, min(least, now)
			}
		}
		if p.Shortfall.Buckets != buckets || buckets > 0 && p.Shortfall.FailureDomains != least || p.Shortfall.Replicas < p.Shortfall.FailureDomains {
			t.Fatalf("%+v of %+v with W %d: %+v, want %d buckets left with %d", c, top.Nodes, top.W, p.Shortfall, buckets, least)
		}
		seen[buckets > 0]++
	}
	testenv.SetRapidChecks(t, testenv.ByTier(200, 2000))
	rapid.Check(t, check)
	if seen[true] == 0 || seen[false] == 0 {
		t.Errorf("both was not tried: %v", seen)
	}
}

// What operators do, and which of it takes replicas away that W asks for.
func TestWhatTakesTooManyReplicas(t *testing.T) {
	detach := func(ids ...unkai.NodeID) Change { return Change{Kind: KindDetach, Nodes: ids} }
	for _, test := range []struct {
		name            string
		zones           []string // of the nodes from 1 on that hold a share
		waiting         int      // nodes that hold nothing yet
		c               Change
		replicas, apart int // left; 0: it is safe
	}{
		{"one of three", []string{"", "", ""}, 0, detach(3), 0, 0},
		{"two of three", []string{"", "", ""}, 0, detach(2, 3), 1, 1},
		{"one of two", []string{"", ""}, 0, detach(2), 1, 1},
		{"one of two, just before another is attached", []string{"", ""}, 1, detach(2), 1, 1},
		{"one of two, by another in its place", []string{"", ""}, 1, Change{Kind: KindReplace, Nodes: []unkai.NodeID{2, 3}}, 0, 0},
		{"who is lost with all it held", []string{"", ""}, 0, Change{Kind: KindDetach, Nodes: []unkai.NodeID{2}, GiveUpLost: true}, 0, 0},
		{"who waits", []string{""}, 1, detach(2), 0, 0},
		{"a second node", []string{""}, 1, Change{Kind: KindAttach, Nodes: []unkai.NodeID{2}}, 0, 0},
		{"the weight of the only one", []string{""}, 0, Change{Kind: KindWeigh, Nodes: []unkai.NodeID{1}, Weight: 2}, 0, 0},
		{"all of a zone", []string{"a", "a", "a", "b"}, 0, detach(4), 3, 1},
		{"one of a zone", []string{"a", "a", "b", "b"}, 0, detach(4), 0, 0},
		{"the last one into the zone of all others", []string{"a", "a", "b"}, 0, Change{Kind: KindWeigh, Nodes: []unkai.NodeID{3}, Zone: new("a")}, 3, 1},
		{"one into a zone of its own", []string{"a", "a", "a"}, 0, Change{Kind: KindWeigh, Nodes: []unkai.NodeID{3}, Zone: new("b")}, 0, 0},
		{"rebalance", []string{"a", "a", "a"}, 0, Change{Kind: KindRebalance}, 0, 0},
	} {
		top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1, Zone: test.zones[0]})
		var ids []unkai.NodeID
		for i := range len(test.zones) + test.waiting - 1 {
			n := Node{ID: unkai.NodeID(i + 2), Weight: 1}
			if i+1 < len(test.zones) {
				n.Zone, ids = test.zones[i+1], append(ids, n.ID)
			}
			top = must(t)(top.Join(n))
		}
		top = must(t)(top.Attach(ids...))
		top = top.arrived()
		loads := make([]NodeLoad, len(top.Nodes))
		for i, n := range top.Nodes {
			loads[i] = NodeLoad{Node: n.ID, Alive: !test.c.GiveUpLost || !slices.Contains(test.c.Nodes, n.ID)}
		}
		p, err := top.Plan(test.c, loads)
		want := Shortfall{Buckets: 16, Replicas: test.replicas, FailureDomains: test.apart, W: 2}
		if test.apart == 0 {
			want = Shortfall{W: 2}
		}
		if err != nil || p.Shortfall != want {
			t.Errorf("%s: %+v, %v, want %+v", test.name, p.Shortfall, err, want)
		}
	}
}

func must(t interface{ Fatal(...any) }) func(Topology, error) Topology {
	return func(next Topology, err error) Topology {
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
}

// Where reading needs more than writing, a set that can be written but not read is
// none to go to.
func TestAJoiningSetHasToBeRead(t *testing.T) {
	top := New(1, 16, 3, 3, 2, Node{ID: 1, Weight: 1})
	for id := unkai.NodeID(2); id <= 4; id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = sealed(t)(top.Attach(2, 3))
	top = sealed(t)(top.arrived(), nil)
	loads := []NodeLoad{{Node: 1, Alive: true}, {Node: 2, Alive: true}, {Node: 3, Alive: true}, {Node: 4}}
	c := Change{Kind: KindReplace, Nodes: []unkai.NodeID{1, 4}}
	p, err := top.Plan(c, loads)
	if err != nil || p.ToleranceBefore != 0 || p.ToleranceDuring != -1 || p.ToleranceAfter != -1 || p.WaitingBuckets != 16 || p.BlockedBuckets != 16 {
		t.Errorf("before %d, while it runs %d, after %d; %d wait, %d stop; %v", p.ToleranceBefore, p.ToleranceDuring, p.ToleranceAfter, p.WaitingBuckets, p.BlockedBuckets, err)
	}
	next := sealed(t)(top.StartJob(c, nil, 1))
	without := func(top *Topology) int {
		h := top.Health(func(id unkai.NodeID) bool { return id != 4 })
		return h.CountUnavailable()
	}
	rest := sealed(t)(next.AdvanceMigrations(nil, nil, 16, nil, 4), nil)
	if n := without(&rest); n > 0 || setsThat(rest, joins) > 0 || setsThat(rest, due) != 16 {
		t.Errorf("%d buckets do not work, %d set out, %d wait: all are to wait while 4 is gone", n, setsThat(rest, joins), setsThat(rest, due))
	}
	next = sealed(t)(next.AdvanceMigrations(nil, nil, 16, nil), nil)
	if n := without(&next); n != 0 {
		t.Errorf("%d buckets do not work where two of the others accept", n)
	}
	if !next.IsCopied(0, []unkai.Seat{1, 2, 3}) || next.CanJoiningSetServe(0, []unkai.Seat{1, 2, 3}) || !next.CanJoiningSetServe(0, []unkai.Seat{2, 3, 4}) {
		t.Errorf("%+v", next.ReplicaSets[0])
	}
}

// Where the node that is new to a bucket is dead, the bucket stays though a quorum of all
// others would do: a plan tells, so that such a job does not begin unasked.
func TestPlanTellsWhoIsNewAndAway(t *testing.T) {
	top := three(t)
	for id := unkai.NodeID(4); id <= 5; id++ {
		top = sealed(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	for _, change := range []Change{
		{Kind: KindAttach, Nodes: []unkai.NodeID{4}},
		{Kind: KindAttach, Nodes: []unkai.NodeID{4, 5}},
		{Kind: KindReplace, Nodes: []unkai.NodeID{1, 4}},
	} {
		for _, gone := range []unkai.NodeID{4, 1} {
			var loads []NodeLoad
			for _, n := range top.Nodes {
				loads = append(loads, NodeLoad{Node: n.ID, Alive: n.ID != gone})
			}
			p, err := top.Plan(change, loads)
			if err != nil {
				t.Fatal(err)
			}
			next := sealed(t)(top.StartJob(change, nil, 1, gone))
			stay := next.CountMigrating() - len(next.StartableBuckets(top.Buckets, gone))
			if p.BlockedBuckets != stay || p.WaitingBuckets != stay || gone == 4 && stay == 0 {
				t.Errorf("%s %v without node %d: %d stay where they are, and the plan says %d (%d wait)", change.Kind, change.Nodes, gone, stay, p.BlockedBuckets, p.WaitingBuckets)
			}
		}
	}
}

// Namespaces with another R and W than the cluster survive other things.
func TestNamespacesSurviveOtherThings(t *testing.T) {
	top := set(t, set(t, set(t, set(t, named(t, 4), "cart:", 1, 1), "stock:", 1, 3), "user:", 2, 2), "view:", 1, 1)
	for _, c := range []struct {
		gone                  unkai.NodeID
		writable, strong, all int // nodes that may fail
	}{{0, 3, 0, 1}, {4, 2, -1, 0}} {
		alive := func(id unkai.NodeID) bool { return id != c.gone }
		got, h := top.NamespaceTolerances(alive), top.Health(alive)
		if len(got) != 2 || len(got[0].Namespaces) != 2 || string(got[0].Namespaces[1].Prefix) != "view:" {
			t.Fatalf("%+v", got)
		}
		if cart := got[0]; cart.Mode != Eventual || cart.Nodes != c.writable || cart.Disks != 0 {
			t.Errorf("without node %d: %+v", c.gone, cart)
		}
		if stock := got[1]; stock.Mode != Strong || stock.Nodes != c.strong || stock.Disks != 2 {
			t.Errorf("without node %d: %+v", c.gone, stock)
		}
		if n, _ := h.FaultTolerance(); n != c.all {
			t.Errorf("without node %d: %d may fail", c.gone, n)
		}
	}
	p, err := top.Plan(Change{Kind: KindDetach, Nodes: []unkai.NodeID{3, 4}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if cart := p.Namespaces[0]; cart.Before.Nodes != 3 || cart.During.Nodes != 1 || cart.After.Nodes != 1 {
		t.Errorf("any member takes changes that stays: %+v", cart)
	}
	if stock := p.Namespaces[1]; stock.Before.Disks != 2 || stock.During.Disks != 1 || stock.After.Disks != 1 {
		t.Errorf("%+v", stock)
	}
	if text := p.DescribeShortfall(); text != `each key would keep 2 replicas, fewer than the 3 that namespace "stock:" requires` {
		t.Error(text)
	}
}

// Always writable keys need one living node, in whatever zone.
func TestZonesOfAlwaysWritableKeys(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1, Zone: "a"})
	top = sealed(t)(top.RaiseFeatureLevel(namespaceLevel))
	top = sealed(t)(top.Join(Node{ID: 2, Weight: 1, Zone: "b"}))
	top = set(t, top, "cart:", 1, 1)
	zones := func(top *Topology) int {
		return top.NamespaceTolerances(func(unkai.NodeID) bool { return true })[0].Zones
	}
	more := sealed(t)(top.Join(Node{ID: 3, Weight: 1}))
	if zones(&top) != 1 || zones(&more) != 2 {
		t.Errorf("%d and, with a node in none, %d zones may fail", zones(&top), zones(&more))
	}
}
