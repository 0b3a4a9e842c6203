package topology

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// bucketAvailability uses the route, as a coordinator does, to decide whether b is writable and
// readable.
func bucketAvailability(t *Topology, b kv.Bucket, alive func(kv.NodeID) bool) (writes, reads bool) {
	r := t.Route(b)
	current, other := 0, 0
	for i, id := range r.Members {
		if id == 0 || !alive(id) {
			continue
		}
		if r.Write.Current.Members.Has(i) {
			current++
		}
		if r.Write.Joining.Members.Has(i) {
			other++
		}
	}
	writes = current >= r.Write.Current.Required && other >= r.Write.Joining.Required
	return writes, current >= max(r.Read.Current.Required, r.Write.Current.Required)
}

func clusterAvailability(t *Topology, alive func(kv.NodeID) bool) (writes, reads bool) {
	writes, reads = true, true
	for b := range t.ReplicaSets {
		w, r := bucketAvailability(t, kv.Bucket(b), alive)
		writes, reads = writes && w, reads && r
	}
	return writes, reads
}

// bruteForceTolerance tries every subset of n items and returns the largest k for which any k
// failures are survived.
func bruteForceTolerance(n int, survives func(lost uint) bool) int {
	worst := n + 1
	for lost := range uint(1) << n {
		if !survives(lost) {
			worst = min(worst, countBits(lost))
		}
	}
	return worst - 1
}

func countBits(m uint) (n int) {
	for ; m > 0; m &= m - 1 {
		n++
	}
	return n
}

// randomTopology returns a small topology in the middle of random changes.
func randomTopology(t *testing.T, r *rand.Rand) *Topology {
	t.Helper()
	quorums := [][3]int{{3, 2, 2}, {3, 2, 2}, {5, 3, 3}, {4, 2, 3}, {3, 1, 3}, {3, 3, 2}, {1, 1, 1}}
	q := quorums[r.IntN(len(quorums))]
	zones := []string{"", "a", "b", "c"}[:1+r.IntN(4)]
	zone := func() string { return zones[r.IntN(len(zones))] }
	top := New(7, 16, q[0], q[1], q[2], Node{ID: 10, Weight: 1, Zone: zone()})
	step := func(next Topology, err error) {
		if err != nil {
			return // The change is not possible now.
		}
		if err := next.Seal(); err != nil {
			t.Fatal(err)
		}
		top = next
	}
	all := func() (out []kv.Bucket) {
		for b := range top.ReplicaSets {
			out = append(out, kv.Bucket(b))
		}
		return out
	}
	id := kv.NodeID(10)
	finishMigrations := func() {
		step(top.AdvanceMigrations(all(), nil, 1<<16, zeroSize), nil)
		step(top.AdvanceMigrations(nil, all(), 1<<16, nil), nil)
		for _, n := range top.Nodes { // Confirm all pending deletes.
			step(top.ConfirmDeletes(map[kv.Seat][]kv.Bucket{n.Seat: all()}), nil)
		}
	}
	for range 3 + r.IntN(12) {
		picked := top.Nodes[r.IntN(len(top.Nodes))].ID
		switch r.IntN(9) {
		case 0, 1, 2, 8:
			if len(top.Nodes) < 6 {
				id++
				step(top.Join(Node{ID: id, Weight: 1 + r.IntN(2), Zone: zone()}))
				step(top.Attach(id))
				if r.IntN(4) > 0 {
					finishMigrations()
				}
			}
		case 3:
			step(top.Detach(picked))
		case 4:
			step(top.AdvanceMigrations(all()[r.IntN(len(top.ReplicaSets)):], nil, 1<<16, zeroSize), nil)
		case 5:
			step(top.AdvanceMigrations(nil, all()[r.IntN(len(top.ReplicaSets)):], 1<<16, nil), nil)
		case 6:
			finishMigrations()
		case 7:
			step(top.StartNewIncarnation(picked))
		}
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return &top
}

func zeroSize(kv.Bucket) int64 { return 0 }

// The reported tolerance is exact: any failure of that many nodes or zones is survived, and some
// failure of one more is not.
func TestHealthIsExact(t *testing.T) {
	seen := map[string]int{}
	for seed := range testenv.ByTier[uint64](400, 1000) {
		r := rand.New(rand.NewPCG(seed, 3))
		top := randomTopology(t, r)
		dead := map[kv.NodeID]bool{}
		for _, n := range top.Nodes {
			dead[n.ID] = r.IntN(6) == 0
		}
		alive := func(id kv.NodeID) bool { return !dead[id] }
		h := top.Health(alive)
		fail := func(format string, args ...any) {
			t.Helper()
			t.Fatalf("seed %d: %s\n%+v\n%+v", seed, fmt.Sprintf(format, args...), h, top.Nodes)
		}
		var up []kv.NodeID
		var zones []string
		for _, n := range top.Nodes {
			if alive(n.ID) {
				up = append(up, n.ID)
			}
			if n.Zone != "" && alive(n.ID) && !slices.Contains(zones, n.Zone) {
				zones = append(zones, n.Zone)
			}
		}
		slices.Sort(zones)
		unavailable := 0
		for b := range top.ReplicaSets {
			if w, r := bucketAvailability(top, kv.Bucket(b), alive); !w || !r {
				unavailable++
			}
		}
		if h.CountUnavailable() != unavailable || !slices.Equal(h.Zones, zones) {
			fail("%d buckets are unavailable, zones are %v", unavailable, zones)
		}
		for k, e := range []Tolerance{h.Writes, h.Reads} {
			survives := func(alive func(kv.NodeID) bool) bool {
				writes, reads := clusterAvailability(top, alive)
				return []bool{writes, reads}[k]
			}
			noQuorum := []kv.Bucket(nil)
			for b := range top.ReplicaSets {
				w, r := bucketAvailability(top, kv.Bucket(b), alive)
				if ![]bool{w, r}[k] {
					noQuorum = append(noQuorum, kv.Bucket(b))
				}
			}
			if !slices.Equal(noQuorum, e.WithoutQuorum) {
				fail("%d: without a quorum %v", k, noQuorum)
			}
			nodes := bruteForceTolerance(len(up), func(lost uint) bool {
				return survives(func(id kv.NodeID) bool {
					i := slices.Index(up, id)
					return i >= 0 && lost&(1<<i) == 0
				})
			})
			if nodes != e.Nodes {
				fail("%d: survives %d nodes", k, nodes)
			}
			inZone := func(id kv.NodeID, lost uint) bool {
				n, _ := top.Node(id)
				i := slices.Index(zones, n.Zone)
				return i >= 0 && lost&(1<<i) != 0
			}
			if got := bruteForceTolerance(len(zones), func(lost uint) bool {
				return survives(func(id kv.NodeID) bool { return alive(id) && !inZone(id, lost) })
			}); got != e.Zones {
				fail("%d: survives %d zones", k, got)
			}
			seen[fmt.Sprintf("%d nodes %d", k, nodes)]++
			seen[fmt.Sprintf("%d zones %d of %d", k, e.Zones, len(zones))]++
			for i, z := range zones {
				stops := false
				for b := range top.ReplicaSets {
					before := [2]bool{}
					after := before
					before[0], before[1] = bucketAvailability(top, kv.Bucket(b), alive)
					after[0], after[1] = bucketAvailability(top, kv.Bucket(b), func(id kv.NodeID) bool { return alive(id) && !inZone(id, 1<<i) })
					stops = stops || before[k] && !after[k]
				}
				if stops != slices.Contains(e.CriticalZones, z) {
					fail("%d: zone %s is critical: %v", k, z, stops)
				}
			}
		}
		checkCriticalNodes(t, seed, top, alive, h)
		checkRecoveries(t, seed, top, alive, h)
	}
	for _, want := range []string{"0 nodes -1", "0 nodes 0", "0 nodes 1", "1 nodes 1", "0 nodes 2", "0 zones 1 of 3", "0 zones 0 of 2"} {
		if seen[want] == 0 {
			t.Errorf("never seen: %s in %v", want, seen)
		}
	}
}

func TestBucketCounts(t *testing.T) {
	for seed := range uint64(200) {
		top := randomTopology(t, rand.New(rand.NewPCG(seed, 4)))
		shares := top.BucketCounts()
		ideal := 0.0
		for i, n := range top.Nodes {
			count := 0
			for b := range top.ReplicaSets {
				if slices.Contains(top.Route(kv.Bucket(b)).Members, n.ID) {
					count++
				}
			}
			if s := shares[i]; s.Current+s.Joining+s.Leaving != count {
				t.Fatalf("seed %d: %+v, and it is in %d sets", seed, s, count)
			}
			ideal += shares[i].Ideal
		}
		if eff, _, _ := top.Quorum(); math.Abs(ideal-float64(16*eff)) > 0.01 {
			t.Fatalf("seed %d: %v replicas in all, not 16 times %d", seed, ideal, eff)
		}
	}
}

func checkCriticalNodes(t *testing.T, seed uint64, top *Topology, alive func(kv.NodeID) bool, h Health) {
	t.Helper()
	for _, n := range top.Nodes {
		stops := false
		for b := range top.ReplicaSets {
			w, r := bucketAvailability(top, kv.Bucket(b), alive)
			w2, r2 := bucketAvailability(top, kv.Bucket(b), func(id kv.NodeID) bool { return alive(id) && id != n.ID })
			stops = stops || w && !w2 || r && !r2
		}
		if stops != slices.Contains(h.CriticalNodes, n.ID) {
			t.Fatalf("seed %d: node %v is critical: %v; CriticalNodes = %v", seed, n.ID, stops, h.CriticalNodes)
		}
	}
}

func checkRecoveries(t *testing.T, seed uint64, top *Topology, alive func(kv.NodeID) bool, h Health) {
	t.Helper()
	allAlive := func(kv.NodeID) bool { return true }
	lost := 0
	for b := range top.ReplicaSets {
		if w, r := bucketAvailability(top, kv.Bucket(b), allAlive); !w || !r {
			lost++
		}
	}
	if h.LostBuckets != lost {
		t.Fatalf("seed %d: want %d lost buckets, got %d", seed, lost, h.LostBuckets)
	}
	for _, n := range top.Nodes {
		recovered := 0
		for b := range top.ReplicaSets {
			w, r := bucketAvailability(top, kv.Bucket(b), alive)
			w2, r2 := bucketAvailability(top, kv.Bucket(b), func(id kv.NodeID) bool { return alive(id) || id == n.ID })
			if (!w || !r) && w2 && r2 {
				recovered++
			}
		}
		i := slices.IndexFunc(h.Recoveries, func(r NodeRecovery) bool { return r.Node == n.ID })
		if i < 0 && recovered > 0 || i >= 0 && (h.Recoveries[i].Recovered != recovered || h.Recoveries[i].Buckets < max(recovered, 1) || alive(n.ID)) {
			t.Fatalf("seed %d: node %v alone recovers %d buckets, got %+v", seed, n.ID, recovered, h.Recoveries)
		}
	}
}

// A zone is critical for the managers if they have a majority with it, but not without it.
func TestHealthOfManagers(t *testing.T) {
	top := clusterOf(5, "123")
	top.Managers = top.NodeIDs()
	for i, zone := range []string{"a", "a", "b", "b", "c"} {
		top.Nodes[i].Zone = zone
	}
	for _, up := range subsetsOf(top.Managers...) {
		var zones []string
		for _, zone := range []string{"a", "b", "c"} {
			others := slices.DeleteFunc(slices.Clone(up), func(id kv.NodeID) bool { return top.ZoneOf(id) == zone })
			if len(up) >= 3 && len(others) < 3 {
				zones = append(zones, zone)
			}
		}
		h := top.Health(func(id kv.NodeID) bool { return slices.Contains(up, id) })
		hasCounts := h.Managers == 5 && h.ManagersAlive == len(up) && h.ManagersSpare == len(up)-3
		if !hasCounts || !slices.Equal(h.ManagerZones, zones) {
			t.Errorf("nodes %v are up: got %+v, want the zones %v", up, h, zones)
		}
	}
}

func BenchmarkHealth(b *testing.B) {
	top := New(7, 1024, 3, 2, 2, Node{ID: 1, Weight: 1, Zone: "a"})
	for id := kv.NodeID(2); id <= 3; id++ {
		next, err := top.Join(Node{ID: id, Weight: 1, Zone: string(rune('a' + id))})
		if err != nil {
			b.Fatal(err)
		}
		if next, err = next.Attach(id); err != nil {
			b.Fatal(err)
		}
		top = next.afterMigrations()
	}
	b.ReportAllocs()
	for b.Loop() {
		if h := top.Health(func(kv.NodeID) bool { return true }); h.Writes.Nodes != 1 {
			b.Fatal(h)
		}
	}
}
