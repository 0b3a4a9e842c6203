package topology

import (
	"math/bits"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// minFailuresToLose returns the fewest node or named-zone failures that destroy all replicas of
// set. The lost nodes count as already destroyed.
func minFailuresToLose(t *Topology, set []kv.Seat, lost []kv.NodeID) int {
	var failures []func(Node) bool
	var holders []Node
	for _, n := range t.Nodes {
		if slices.Contains(lost, n.ID) {
			continue
		}
		failures = append(failures, func(m Node) bool { return m.ID == n.ID || n.Zone != "" && m.Zone == n.Zone })
		if slices.Contains(set, n.Seat) {
			holders = append(holders, n)
		}
	}
	fewest := len(failures)
	for subset := range uint(1) << len(failures) {
		if bits.OnesCount(subset) < fewest && !slices.ContainsFunc(holders, func(n Node) bool {
			for i, destroys := range failures {
				if subset>>i&1 == 1 && destroys(n) {
					return false
				}
			}
			return true
		}) {
			fewest = bits.OnesCount(subset)
		}
	}
	return fewest
}

// drawCluster draws a cluster with attached and unattached nodes, optional zones and sometimes a
// wiped node.
func drawCluster(t *rapid.T) Topology {
	n := rapid.IntRange(1, 4).Draw(t, "n")
	w := rapid.IntRange(n/2+1, n).Draw(t, "w")
	zone := rapid.SampledFrom(rapid.SampledFrom([][]string{{""}, {"a", "b"}, {"a", "b", "c"}, {"", "a", "b"}}).Draw(t, "zones"))
	top := New(rapid.Uint64Min(1).Draw(t, "cluster"), 16, n, n, w, Node{ID: 1, Weight: 1, Zone: zone.Draw(t, "zone")})
	attached, waiting := rapid.IntRange(0, 5).Draw(t, "attached"), rapid.IntRange(0, 2).Draw(t, "waiting")
	var ids []kv.NodeID
	for i := range attached + waiting {
		id := kv.NodeID(i + 2)
		top = must(t)(top.Join(Node{ID: id, Weight: 1 + i%3, Zone: zone.Draw(t, "zone")}))
		if i < attached {
			ids = append(ids, id)
		}
	}
	if attached > 0 {
		top = must(t)(top.Attach(ids...))
		top = top.afterMigrations()
	}
	if attached > 0 && rapid.IntRange(0, 3).Draw(t, "wiped") == 0 {
		top = must(t)(top.StartNewIncarnation(rapid.SampledFrom(top.Nodes).Draw(t, "node").ID))
	}
	return top
}

func drawChange(t *rapid.T, top *Topology) (c Change, dead []kv.NodeID) {
	node := rapid.SampledFrom(top.Nodes)
	c.Kind = rapid.SampledFrom([]ChangeKind{KindAttach, KindDetach, KindDetach, KindReplace, KindWeigh, KindRebalance}).Draw(t, "kind")
	if c.Kind != KindRebalance {
		c.Nodes = []kv.NodeID{node.Draw(t, "node").ID}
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
		dead = c.Nodes
		c.GiveUpLost = rapid.Bool().Draw(t, "give up")
	}
	return c, dead
}

// A plan without a shortfall leaves every bucket with W failure domains, or as many as before. A
// reported shortfall is exact.
func TestShortfallMatchesBruteForce(t *testing.T) {
	seen := map[bool]int{} // By whether the plan had a shortfall
	check := func(t *rapid.T) {
		top := drawCluster(t)
		c, dead := drawChange(t, &top)
		loads := make([]NodeLoad, len(top.Nodes))
		for i, n := range top.Nodes {
			loads[i] = NodeLoad{Node: n.ID, Alive: !slices.Contains(dead, n.ID)}
		}
		p, err := top.Plan(c, loads)
		if err != nil {
			return
		}
		var lost []kv.NodeID
		if c.GiveUpLost {
			lost = c.Nodes
		}
		after, buckets, minDomains := p.next.afterMigrations(), 0, len(top.Nodes)
		for b := range top.ReplicaSets {
			before, remaining := minFailuresToLose(&top, top.ReplicaSets[b].Replicas, lost), minFailuresToLose(&after, after.ReplicaSets[b].Replicas, nil)
			if remaining < min(before, top.W) {
				buckets, minDomains = buckets+1, min(minDomains, remaining)
			}
		}
		if p.Shortfall.Buckets != buckets || buckets > 0 && p.Shortfall.FailureDomains != minDomains || p.Shortfall.Replicas < p.Shortfall.FailureDomains {
			t.Fatalf("%+v of %+v with W %d: %+v, want %d buckets left with %d", c, top.Nodes, top.W, p.Shortfall, buckets, minDomains)
		}
		seen[buckets > 0]++
	}
	testenv.SetRapidChecks(t, testenv.BySize(200, 600, 2000))
	rapid.Check(t, check)
	if seen[true] == 0 || seen[false] == 0 {
		t.Errorf("want plans with and without a shortfall, got %v", seen)
	}
}

func TestShortfallOfCommonChanges(t *testing.T) {
	detach := func(ids ...kv.NodeID) Change { return Change{Kind: KindDetach, Nodes: ids} }
	for _, test := range []struct {
		name              string
		zones             []string // Zones of the attached nodes, from node 1
		waiting           int      // Number of unattached nodes
		c                 Change
		replicas, domains int // Remaining; 0 means no shortfall
	}{
		{"one of three", []string{"", "", ""}, 0, detach(3), 0, 0},
		{"two of three", []string{"", "", ""}, 0, detach(2, 3), 1, 1},
		{"one of two", []string{"", ""}, 0, detach(2), 1, 1},
		{"one of two, just before another is attached", []string{"", ""}, 1, detach(2), 1, 1},
		{"one of two, by another in its place", []string{"", ""}, 1, Change{Kind: KindReplace, Nodes: []kv.NodeID{2, 3}}, 0, 0},
		{"dead node given up", []string{"", ""}, 0, Change{Kind: KindDetach, Nodes: []kv.NodeID{2}, GiveUpLost: true}, 0, 0},
		{"unattached node", []string{""}, 1, detach(2), 0, 0},
		{"a second node", []string{""}, 1, Change{Kind: KindAttach, Nodes: []kv.NodeID{2}}, 0, 0},
		{"the weight of the only one", []string{""}, 0, Change{Kind: KindWeigh, Nodes: []kv.NodeID{1}, Weight: 2}, 0, 0},
		{"all of a zone", []string{"a", "a", "a", "b"}, 0, detach(4), 3, 1},
		{"one of a zone", []string{"a", "a", "b", "b"}, 0, detach(4), 0, 0},
		{"the last one into the zone of all others", []string{"a", "a", "b"}, 0, Change{Kind: KindWeigh, Nodes: []kv.NodeID{3}, Zone: new("a")}, 3, 1},
		{"one into a zone of its own", []string{"a", "a", "a"}, 0, Change{Kind: KindWeigh, Nodes: []kv.NodeID{3}, Zone: new("b")}, 0, 0},
		{"rebalance", []string{"a", "a", "a"}, 0, Change{Kind: KindRebalance}, 0, 0},
	} {
		top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1, Zone: test.zones[0]})
		var ids []kv.NodeID
		for i := range len(test.zones) + test.waiting - 1 {
			n := Node{ID: kv.NodeID(i + 2), Weight: 1}
			if i+1 < len(test.zones) {
				n.Zone, ids = test.zones[i+1], append(ids, n.ID)
			}
			top = must(t)(top.Join(n))
		}
		top = must(t)(top.Attach(ids...))
		top = top.afterMigrations()
		loads := make([]NodeLoad, len(top.Nodes))
		for i, n := range top.Nodes {
			loads[i] = NodeLoad{Node: n.ID, Alive: !test.c.GiveUpLost || !slices.Contains(test.c.Nodes, n.ID)}
		}
		p, err := top.Plan(test.c, loads)
		want := Shortfall{Buckets: 16, Replicas: test.replicas, FailureDomains: test.domains, W: 2}
		if test.domains == 0 {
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

// If R exceeds W, a bucket must not switch to a set that is writable but not readable.
func TestJoiningSetNeedsReadQuorum(t *testing.T) {
	top := New(1, 16, 3, 3, 2, Node{ID: 1, Weight: 1})
	for id := kv.NodeID(2); id <= 4; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	top = mustSeal(t)(top.Attach(2, 3))
	top = mustSeal(t)(top.afterMigrations(), nil)
	loads := []NodeLoad{{Node: 1, Alive: true}, {Node: 2, Alive: true}, {Node: 3, Alive: true}, {Node: 4}}
	c := Change{Kind: KindReplace, Nodes: []kv.NodeID{1, 4}}
	p, err := top.Plan(c, loads)
	if err != nil || p.Tolerance.Before != 0 || p.Tolerance.During != -1 || p.Tolerance.After != -1 ||
		p.WaitingBuckets != 16 || p.BlockedBuckets != 16 {
		t.Errorf("tolerance %d before, %d during, %d after; %d waiting, %d blocked; %v", p.Tolerance.Before,
			p.Tolerance.During, p.Tolerance.After, p.WaitingBuckets, p.BlockedBuckets, err)
	}
	next := mustSeal(t)(top.StartJob(c, nil, 1))
	countUnavailable := func(top *Topology) int {
		h := top.Health(func(id kv.NodeID) bool { return id != 4 })
		return h.CountUnavailable()
	}
	queued := mustSeal(t)(next.AdvanceMigrations(nil, nil, 16, nil, 4), nil)
	if n := countUnavailable(&queued); n > 0 || countSets(queued, isJoining) > 0 || countSets(queued, isQueued) != 16 {
		t.Errorf("got %d unavailable, %d joining and %d queued buckets, want all queued while node 4 is dead", n, countSets(queued, isJoining), countSets(queued, isQueued))
	}
	next = mustSeal(t)(next.AdvanceMigrations(nil, nil, 16, nil), nil)
	if n := countUnavailable(&next); n != 0 {
		t.Errorf("%d buckets are unavailable although two replicas accept writes", n)
	}
	if !next.IsCopied(0, []kv.Seat{1, 2, 3}) || next.CanJoiningSetServe(0, []kv.Seat{1, 2, 3}) || !next.CanJoiningSetServe(0, []kv.Seat{2, 3, 4}) {
		t.Errorf("%+v", next.ReplicaSets[0])
	}
}

// A bucket does not migrate to a dead node, even if the others form a quorum. The plan reports
// this, so that the job does not start without confirmation.
func TestPlanReportsDeadTarget(t *testing.T) {
	top := newThreeNodeCluster(t)
	for id := kv.NodeID(4); id <= 5; id++ {
		top = mustSeal(t)(top.Join(Node{ID: id, Weight: 1}))
	}
	for _, change := range []Change{
		{Kind: KindAttach, Nodes: []kv.NodeID{4}},
		{Kind: KindAttach, Nodes: []kv.NodeID{4, 5}},
		{Kind: KindReplace, Nodes: []kv.NodeID{1, 4}},
	} {
		for _, dead := range []kv.NodeID{4, 1} {
			var loads []NodeLoad
			for _, n := range top.Nodes {
				loads = append(loads, NodeLoad{Node: n.ID, Alive: n.ID != dead})
			}
			p, err := top.Plan(change, loads)
			if err != nil {
				t.Fatal(err)
			}
			next := mustSeal(t)(top.StartJob(change, nil, 1, dead))
			stay := next.CountMigrating() - len(next.StartableBuckets(top.Buckets, dead))
			if p.BlockedBuckets != stay || p.WaitingBuckets != stay || dead == 4 && stay == 0 {
				t.Errorf("%s %v without node %d: %d buckets cannot start, but the plan has %d blocked and %d waiting", change.Kind, change.Nodes, dead, stay, p.BlockedBuckets, p.WaitingBuckets)
			}
		}
	}
}

func TestNamespaceTolerances(t *testing.T) {
	top := mustSetNamespace(t, mustSetNamespace(t, mustSetNamespace(t, mustSetNamespace(t, newNamespaceCluster(t, 4), "cart:", 1, 1), "stock:", 1, 3), "user:", 2, 2), "view:", 1, 1)
	for _, c := range []struct {
		dead                  kv.NodeID
		writable, strong, all int // nodes that may fail
	}{{0, 3, 0, 1}, {4, 2, -1, 0}} {
		alive := func(id kv.NodeID) bool { return id != c.dead }
		got, h := top.NamespaceTolerances(alive, nil), top.Health(alive)
		if len(got) != 2 || len(got[0].Namespaces) != 2 || string(got[0].Namespaces[1].Prefix) != "view:" {
			t.Fatalf("%+v", got)
		}
		if cart := got[0]; cart.Mode != Eventual || cart.Nodes != c.writable || cart.Disks != 0 {
			t.Errorf("without node %d: %+v", c.dead, cart)
		}
		if stock := got[1]; stock.Mode != Strong || stock.Nodes != c.strong || stock.Disks != 2 {
			t.Errorf("without node %d: %+v", c.dead, stock)
		}
		if n, _ := h.FaultTolerance(); n != c.all {
			t.Errorf("without node %d: %d may fail", c.dead, n)
		}
	}
	p, err := top.Plan(Change{Kind: KindDetach, Nodes: []kv.NodeID{3, 4}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	final := p.next.afterMigrations()
	after := final.NamespaceTolerances(func(kv.NodeID) bool { return true }, nil)
	if cart := after[0]; cart.Nodes != 1 {
		t.Errorf("any remaining member should accept writes: %+v", cart)
	}
	if stock := after[1]; stock.Disks != 1 {
		t.Errorf("%+v", stock)
	}
	if text := p.DescribeShortfall(); text != `each key would keep 2 replicas, fewer than the 3 that namespace "stock:" requires` {
		t.Error(text)
	}
}

// Always-writable keys need one live node in any zone.
func TestZonesOfAlwaysWritableKeys(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1, Zone: "a"})
	top = mustSeal(t)(top.Join(Node{ID: 2, Weight: 1, Zone: "b"}))
	top = mustSetNamespace(t, top, "cart:", 1, 1)
	zones := func(top *Topology) int {
		return top.NamespaceTolerances(func(kv.NodeID) bool { return true }, nil)[0].Zones
	}
	more := mustSeal(t)(top.Join(Node{ID: 3, Weight: 1}))
	if zones(&top) != 1 || zones(&more) != 2 {
		t.Errorf("got zone tolerance %d, and %d with a zoneless node; want 1 and 2", zones(&top), zones(&more))
	}
}
