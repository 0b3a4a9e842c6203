package ring_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/zeebo/xxh3"
	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/test/testenv"
)

// nodeID returns the i-th node's ID. The IDs are spread out like random ones.
func nodeID(i int) kv.NodeID { return kv.NodeID(xxh3.HashString(fmt.Sprint("node", i)) | 1) }

func drawNodes(t *rapid.T, minNodes int) []ring.Node {
	nodes := make([]ring.Node, rapid.IntRange(minNodes, 40).Draw(t, "nodes"))
	weights := rapid.SampledFrom([]int{1, 1, 3}).Draw(t, "heaviest")
	zones := rapid.SampledFrom([]int{1, 1, 3, 4}).Draw(t, "zones")
	for i := range nodes {
		nodes[i] = ring.Node{ID: nodeID(i), Weight: rapid.IntRange(1, weights).Draw(t, "weight")}
		if zones > 1 {
			nodes[i].Zone = fmt.Sprint("z", i%zones)
		}
	}
	return nodes
}

type nodeCounts struct{ replicas, primaries map[kv.NodeID]int }

func countByNode(m ring.Placement) nodeCounts {
	h := nodeCounts{map[kv.NodeID]int{}, map[kv.NodeID]int{}}
	for _, set := range m {
		for i, n := range set {
			h.replicas[n]++
			if i == 0 {
				h.primaries[n]++
			}
		}
	}
	return h
}

// checkPlacement checks the rules that PlaceBuckets documents.
func checkPlacement(t interface{ Fatalf(string, ...any) }, m ring.Placement, n int, nodes []ring.Node) {
	k := min(n, len(nodes))
	zoneOf, zones := map[kv.NodeID]string{}, map[string]int{}
	weight, heaviest := 0, 0
	for _, node := range nodes {
		zoneOf[node.ID] = node.Zone
		zones[node.Zone] += node.Weight
		weight += node.Weight
		heaviest = max(heaviest, node.Weight)
	}
	for b, set := range m {
		seen, usedZones := map[kv.NodeID]bool{}, map[string]bool{}
		for _, n := range set {
			seen[n], usedZones[zoneOf[n]] = true, true
		}
		if len(set) != k || len(seen) != k || seen[0] {
			t.Fatalf("bucket %d has replicas %v, want %d distinct", b, set, k)
		}
		if len(usedZones) < min(k, len(zones)) {
			t.Fatalf("bucket %d is in %d zones of %d: %v", b, len(usedZones), len(zones), set)
		}
	}
	// Shares are exact only if no node or zone is capped.
	for _, w := range zones {
		if len(zones) > 1 && (w*k > weight || w*k < weight && len(zones) <= k) {
			return
		}
	}
	if heaviest*k > weight {
		return
	}
	h := countByNode(m)
	divideUp := func(a, b int) int { return (a + b - 1) / b }
	for _, node := range nodes {
		zoneShare := divideUp(len(m)*k*zones[node.Zone], weight)
		share := divideUp(zoneShare*node.Weight, zones[node.Zone])
		if got := h.replicas[node.ID]; got > share+share/20 {
			t.Fatalf("node %v of weight %d holds %d of %d replicas, its share is %d", node.ID, node.Weight, got, len(m)*k, share)
		}
		share = divideUp(share, k)
		if got := h.primaries[node.ID]; got > share+share/20 {
			t.Fatalf("node %v is first for %d of %d buckets, its share is %d", node.ID, got, len(m), share)
		}
	}
}

// countMoves returns the number of replicas in b that are not in a.
func countMoves(a, b ring.Placement) (n int) {
	for i := range b {
		for _, node := range b[i] {
			if !slices.Contains(a[i], node) {
				n++
			}
		}
	}
	return n
}

// The rounding of a zone's share and of a node's share can add up to more than one replica.
func TestSharesAreRoundedPerZone(t *testing.T) {
	var nodes []ring.Node
	for i, weight := range []int{1, 1, 3, 3, 3, 3, 2, 2, 2, 3, 2, 1, 2, 2, 2, 3, 3, 3, 2, 1, 3, 3, 1} {
		nodes = append(nodes, ring.Node{ID: nodeID(i), Weight: weight, Zone: fmt.Sprint("z", i%4)})
	}
	checkPlacement(t, ring.PlaceBuckets(16, 1, nodes, nil), 1, nodes)
}

// An operator can give each node its own zone, so a large cluster can have hundreds of zones.
func TestManyZones(t *testing.T) {
	const buckets, n = 1024, 3
	for _, zones := range []int{64, 65, 70, 256} {
		t.Run(fmt.Sprint(zones), func(t *testing.T) {
			var nodes []ring.Node
			for i := range zones {
				nodes = append(nodes, ring.Node{ID: nodeID(i), Weight: 1, Zone: fmt.Sprintf("z%03d", i)})
			}
			m := ring.PlaceBuckets(buckets, n, nodes, nil)
			checkPlacement(t, m, n, nodes)
			if moves := countMoves(m, ring.PlaceBuckets(buckets, n, nodes, m)); moves != 0 {
				t.Errorf("with nothing changed %d replicas move", moves)
			}
		})
	}
}

func TestPlacementInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := drawNodes(t, 1)
		n := rapid.IntRange(1, 5).Draw(t, "n")
		buckets := rapid.SampledFrom([]int{16, 256, 1024}).Draw(t, "buckets")
		m := ring.PlaceBuckets(buckets, n, nodes, nil)
		checkPlacement(t, m, n, nodes)
		if again := ring.PlaceBuckets(buckets, n, nodes, m); countMoves(m, again) != 0 || !slices.EqualFunc(m, again, slices.Equal) {
			t.Fatalf("with nothing changed %d replicas move", countMoves(m, again))
		}
		shuffled := slices.Clone(nodes)
		rand.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
		if other := ring.PlaceBuckets(buckets, n, shuffled, nil); !slices.EqualFunc(m, other, slices.Equal) {
			t.Fatalf("the order of the nodes matters")
		}
	})
}

// Adding or removing a node moves at most 1.1 times the replicas that nodes gain. Zones, or a node
// that must be in most buckets, can force extra moves, so the limit is then 2 times.
func TestChangesMoveFewReplicas(t *testing.T) {
	testenv.SkipIfShort(t)
	worst := 1.0
	rapid.Check(t, func(t *rapid.T) {
		nodes := drawNodes(t, 4)
		n := rapid.IntRange(1, 3).Draw(t, "n")
		const buckets = 1024
		one := rapid.IntRange(0, len(nodes)-1).Draw(t, "which")
		fewer := slices.Delete(slices.Clone(nodes), one, one+1)
		for _, c := range []struct {
			name     string
			from, to []ring.Node
		}{{"add", fewer, nodes}, {"remove", nodes, fewer}} {
			before := ring.PlaceBuckets(buckets, n, c.from, nil)
			after := ring.PlaceBuckets(buckets, n, c.to, before)
			checkPlacement(t, after, n, c.to)
			// The sum of the gains is a lower bound on the moves.
			oldCounts, newCounts, minMoves := countByNode(before), countByNode(after), 0
			for _, node := range c.to {
				minMoves += max(0, newCounts.replicas[node.ID]-oldCounts.replicas[node.ID])
			}
			got := countMoves(before, after)
			weight, heaviest := 0, 0
			for _, node := range fewer {
				weight, heaviest = weight+node.Weight, max(heaviest, node.Weight)
			}
			maxRatio := 1.1
			if nodes[0].Zone != "" || 3*heaviest*n > 2*weight {
				maxRatio = 2
			}
			if float64(got) > maxRatio*float64(minMoves)+1 {
				t.Fatalf("%s one of %d nodes: %d replicas move, but the minimum is %d", c.name, len(nodes), got, minMoves)
			}
			if minMoves > 0 {
				worst = max(worst, float64(got)/float64(minMoves))
			}
		}
	})
	t.Logf("at most %.3f times the least possible moved", worst)
}

func TestPlacementIsStableAcrossReleases(t *testing.T) {
	for _, c := range []struct {
		nodes, zones, n int
		want            uint64
	}{{3, 1, 3, vector3}, {7, 1, 3, vector7}, {12, 3, 3, vector12}} {
		var nodes []ring.Node
		for i := range c.nodes {
			nodes = append(nodes, ring.Node{ID: nodeID(i), Weight: 1 + i%2, Zone: fmt.Sprint(i % c.zones)})
		}
		if got := xxh3.HashString(fmt.Sprint(ring.PlaceBuckets(1024, c.n, nodes, nil))); got != c.want {
			t.Errorf("%d nodes: %#x, want %#x", c.nodes, got, c.want)
		}
	}
}

func BenchmarkPlace200(b *testing.B) {
	var nodes []ring.Node
	for i := range 200 {
		nodes = append(nodes, ring.Node{ID: nodeID(i), Weight: 1, Zone: fmt.Sprint(i % 3)})
	}
	before := ring.PlaceBuckets(1024, 3, nodes[1:], nil)
	b.ResetTimer()
	for b.Loop() {
		ring.PlaceBuckets(1024, 3, nodes, before)
	}
}

const (
	vector3  = 0xff23481aa04a37d8
	vector7  = 0xc4ea70f43d5980c4
	vector12 = 0x34b574f875a16216
)
