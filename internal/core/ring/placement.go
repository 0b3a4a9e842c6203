package ring

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/zeebo/xxh3"

	"unkai/internal/core/kv"
)

// VirtualNodes is the number of ring positions per unit of node weight.
// The ring only orders the candidates for a bucket. Quotas decide how many replicas a node holds (quota.go).
const VirtualNodes = 128

// Node is a storage node as input to placement. Weight must be at least 1.
type Node struct {
	ID     kv.NodeID
	Weight int
	Zone   string
	// Full marks a node that is out of space. It receives no new buckets if other nodes can take
	// them.
	Full bool
}

// Placement lists each bucket's replicas in order. The first replica is called the primary here.
type Placement [][]kv.NodeID

// PlaceBuckets assigns min(n, len(nodes)) replicas to each bucket, staying as close as possible to
// old, which may be nil. The result satisfies these rules:
//   - Each zone holds its weighted share of the replicas, and each node its share of the zone's.
//     Both shares are rounded up or down. A node's share is capped at one replica per bucket, or for
//     a full node at what it already holds. The excess goes to the other nodes.
//   - A bucket's replicas are on distinct nodes, and in distinct zones if there are enough. If
//     zones are too unequal to also satisfy the shares, the zone rule wins.
//   - Each node is the primary for its share of the buckets, as far as its replicas allow.
//
// A new placement uses consistent hashing with VirtualNodes positions per unit of weight (Karger et
// al. 1997), adjusted to these rules. The result is deterministic and independent of the order of
// nodes.
func PlaceBuckets(buckets, n int, nodes []Node, old Placement) Placement {
	nodes = slices.Clone(nodes)
	slices.SortFunc(nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	p := &placer{nodes: nodes, n: min(n, len(nodes)), index: make(map[kv.NodeID]int, len(nodes))}
	for i, node := range nodes {
		p.index[node.ID] = i
	}
	p.indexZones()
	p.keepOldReplicas(buckets, old)
	p.count = make([]int, len(nodes))
	for _, set := range p.sets {
		for _, i := range set {
			p.count[i]++
		}
	}
	p.quota = p.computeQuotas(buckets)
	p.shedExcess()
	p.fillSets()
	if old != nil {
		p.minimizeMoves()
	}
	p.balancePrimaries(old)
	out := make(Placement, buckets)
	for b, set := range p.sets {
		out[b] = make([]kv.NodeID, len(set))
		for k, i := range set {
			out[b][k] = nodes[i].ID
		}
	}
	return out
}

// placer holds the working state of PlaceBuckets. It identifies nodes by their index in nodes. n is the replication
// factor. sets lists the replicas of each bucket, and retained those that it has kept from the old placement. count
// is the number of replicas that each node holds so far.
type placer struct {
	nodes       []Node
	n           int // Replicas per bucket
	index       map[kv.NodeID]int
	zone        []int // Zone index by node
	zoneCount   int
	maxPerZone  int           // Maximum replicas of one bucket in one zone
	sets        [][]int       // By bucket: the replicas placed so far
	retained    [][]int       // By bucket: the replicas retained from the old placement
	fullHolders [][]int       // By bucket: the full nodes that already hold it
	count       []int         // Number of replicas by node
	quota       []int         // Number of replicas that each node should hold
	ring        []virtualNode // Sorted by hash; built on first use
	primaryOf   [][]int       // By node: the sorted buckets for which it is the primary
}

func (p *placer) indexZones() {
	var names []string
	for _, n := range p.nodes {
		if !slices.Contains(names, n.Zone) {
			names = append(names, n.Zone)
		}
	}
	slices.Sort(names)
	p.zoneCount = len(names)
	p.maxPerZone = max(1, p.n-p.zoneCount+1) // Leaves one replica for each other zone
	p.zone = make([]int, len(p.nodes))
	for i, n := range p.nodes {
		p.zone[i] = slices.Index(names, n.Zone)
	}
}

// keepOldReplicas initializes the sets with the replicas of old that still satisfy the rules.
func (p *placer) keepOldReplicas(buckets int, old Placement) {
	p.sets = make([][]int, buckets)
	p.retained = make([][]int, buckets)
	p.fullHolders = make([][]int, buckets)
	for b := range p.sets {
		p.sets[b] = make([]int, 0, p.n)
		if old == nil {
			continue
		}
		for _, id := range old[b] {
			if i, ok := p.index[id]; ok && p.nodes[i].Full {
				p.fullHolders[b] = append(p.fullHolders[b], i)
			}
		}
		for _, id := range old[b] {
			if i, ok := p.index[id]; ok && p.canPlace(b, i, -1) {
				p.sets[b] = append(p.sets[b], i)
			}
		}
		p.retained[b] = slices.Clone(p.sets[b])
	}
}

// canPlace reports whether node i can join bucket b's set in place of node leaving, or as an
// additional replica if leaving is -1.
func (p *placer) canPlace(b, i, leaving int) bool {
	size, sameZone := 0, 0
	var buf [8]int        // Avoids an allocation for the usual replication factors
	otherZones := buf[:0] // The distinct zones of the remaining replicas, except that of i
	for _, j := range p.sets[b] {
		if j == i {
			return false
		}
		if j == leaving {
			continue
		}
		size++
		if p.zone[j] == p.zone[i] {
			sameZone++
		} else if !slices.Contains(otherZones, p.zone[j]) {
			otherZones = append(otherZones, p.zone[j])
		}
	}
	if p.nodes[i].Full && !slices.Contains(p.fullHolders[b], i) {
		return false
	}
	left := p.n - size - 1 // Free slots after adding i
	// A complete set spans min(zoneCount, n) zones. Each zone that would still be missing needs a free slot.
	missing := min(p.zoneCount, p.n) - len(otherZones) - 1
	return left >= 0 && sameZone < p.maxPerZone && missing <= left
}

// shedExcess moves replicas from nodes above their quota to nodes below it.
func (p *placer) shedExcess() {
	for b := range p.sets {
		for k, i := range p.sets[b] {
			if p.count[i] <= p.quota[i] {
				continue
			}
			if v := p.findReplacement(b, i); v >= 0 {
				p.sets[b][k] = v
				p.count[i]--
				p.count[v]++
			}
		}
	}
	// Drop the excess that no node could take directly. fillSets places it again.
	for b := range p.sets {
		p.sets[b] = slices.DeleteFunc(p.sets[b], func(i int) bool {
			over := p.count[i] > p.quota[i]
			if over {
				p.count[i]--
			}
			return over
		})
	}
}

// findReplacement returns the node furthest below its quota that can replace i in bucket b, or -1.
func (p *placer) findReplacement(b, i int) int {
	best, free := -1, 0
	for v := range p.nodes {
		if r := p.quota[v] - p.count[v]; r > free && p.canPlace(b, v, i) {
			best, free = v, r
		}
	}
	return best
}

// fillSets completes every replica set. It fills empty sets from the hash ring and partial sets
// with fillHoles, within the quotas. It fills the remaining slots by moving other replicas.
func (p *placer) fillSets() {
	var holes []int
	for b := range p.sets {
		if len(p.sets[b]) > 0 {
			for range p.n - len(p.sets[b]) {
				holes = append(holes, b)
			}
			continue
		}
		for _, i := range p.walkRing(b) {
			if len(p.sets[b]) < p.n && p.count[i] < p.quota[i] && p.canPlace(b, i, -1) {
				p.sets[b] = append(p.sets[b], i)
				p.count[i]++
			}
		}
	}
	p.fillHoles(holes)
	for b := range p.sets {
		for len(p.sets[b]) < p.n && p.fillByAugmenting(b) {
		}
	}
	for b := range p.sets { // As a last resort, require only distinct nodes.
		if len(p.sets[b]) == p.n {
			continue
		}
		for _, i := range slices.Concat(p.retained[b], p.walkRing(b)) { // Prefer nodes that already have the data.
			if len(p.sets[b]) < p.n && !slices.Contains(p.sets[b], i) {
				p.sets[b] = append(p.sets[b], i)
				p.count[i]++
			}
		}
	}
}

// fillHoles fills empty slots without moving other replicas. holes lists a bucket once per empty
// slot. Each step picks the most constrained node: the one with the highest ratio of unused quota
// to slots that it could fill.
func (p *placer) fillHoles(holes []int) {
	uses := make([]int, len(p.nodes)) // By node: the empty slots that it could fill
	adjustUses := func(b, delta int) {
		for v := range p.nodes {
			if p.canPlace(b, v, -1) {
				uses[v] += delta
			}
		}
	}
	open := make([]int, len(p.sets)) // Empty slots by bucket
	for _, b := range holes {
		adjustUses(b, 1)
		open[b]++
	}
	next := make([]int, len(p.nodes)) // By node: the first index in holes that it might still fill
	for left := len(holes); left > 0; {
		v := -1
		for i := range p.nodes {
			free := p.quota[i] - p.count[i]
			if free > 0 && uses[i] > 0 && (v < 0 || free*uses[v] > (p.quota[v]-p.count[v])*uses[i]) {
				v = i
			}
		}
		if v < 0 {
			return
		}
		// A node that does not fit a set will not fit after the set grows, so never look back.
		for next[v] < len(holes) && (open[holes[next[v]]] == 0 || !p.canPlace(holes[next[v]], v, -1)) {
			next[v]++
		}
		if next[v] == len(holes) { // uses[v] counted another hole of the same bucket.
			uses[v] = 0
			continue
		}
		b := holes[next[v]]
		adjustUses(b, -open[b])
		open[b]--
		left--
		p.sets[b] = append(p.sets[b], v)
		p.count[v]++
		adjustUses(b, open[b])
	}
}

// hop records how a search reached a node: it would replace node from in bucket.
type hop struct{ from, bucket int }

// fillByAugmenting adds one replica to bucket b along an augmenting path: a node at its quota joins
// b and passes another bucket on, and so on until a node has unused quota. A 0-1 breadth-first
// search finds the path that moves the fewest retained replicas. It returns false if there is no
// path.
func (p *placer) fillByAugmenting(b int) bool {
	reached := make([]hop, len(p.nodes))
	done := make([]bool, len(p.nodes))
	cost := make([]int, len(p.nodes)) // Path cost plus 1, or 0 if not reached
	var near, far []int               // Queues for the current cost and the next
	currentCost := 1
	reach := func(v, c int, h hop) {
		if cost[v] != 0 && cost[v] <= c {
			return
		}
		cost[v], reached[v] = c, h
		if c == currentCost {
			near = append(near, v)
		} else {
			far = append(far, v)
		}
	}
	for i := range p.nodes {
		if p.canPlace(b, i, -1) {
			cost[i], reached[i] = 1, hop{-1, b}
			near = append(near, i)
		}
	}
	for len(near) > 0 || len(far) > 0 {
		if len(near) == 0 {
			near, far = far, nil
			currentCost++
		}
		i := near[0]
		near = near[1:]
		if done[i] || cost[i] != currentCost {
			continue
		}
		done[i] = true
		if p.count[i] < p.quota[i] {
			p.count[i]++
			p.applyPath(b, i, reached)
			return true
		}
		for other := range p.sets {
			if other == b || !slices.Contains(p.sets[other], i) {
				continue
			}
			c := currentCost
			if slices.Contains(p.retained[other], i) {
				c++
			}
			for v := range p.nodes {
				if !done[v] && p.canPlace(other, v, i) {
					reach(v, c, hop{i, other})
				}
			}
		}
	}
	return false
}

// applyPath performs the moves of the augmenting path that ends at node i.
func (p *placer) applyPath(b, i int, reached []hop) {
	for h := reached[i]; h.from >= 0; h = reached[i] {
		p.sets[h.bucket][slices.Index(p.sets[h.bucket], h.from)] = i
		i = h.from
	}
	p.sets[b] = append(p.sets[b], i)
}

type virtualNode struct {
	hash uint64
	node int
}

// walkRing returns all nodes in the order in which they follow bucket b on the ring.
func (p *placer) walkRing(b int) []int {
	if p.ring == nil {
		p.ring = buildRing(p.nodes)
	}
	start := uint64(b) * (^uint64(0)/uint64(len(p.sets)) + 1) // The bucket's first hash: b * 2^64 / buckets
	byHash := func(x virtualNode, hash uint64) int { return cmp.Compare(x.hash, hash) }
	first, _ := slices.BinarySearchFunc(p.ring, start, byHash)
	out := make([]int, 0, len(p.nodes))
	seen := make([]bool, len(p.nodes))
	for k := 0; k < len(p.ring) && len(out) < len(p.nodes); k++ {
		if i := p.ring[(first+k)%len(p.ring)].node; !seen[i] {
			seen[i] = true
			out = append(out, i)
		}
	}
	return out
}

func buildRing(nodes []Node) []virtualNode {
	var ring []virtualNode
	var buf [12]byte
	for i, n := range nodes {
		binary.LittleEndian.PutUint64(buf[:], uint64(n.ID))
		for v := range n.Weight * VirtualNodes {
			binary.LittleEndian.PutUint32(buf[8:], uint32(v))
			ring = append(ring, virtualNode{xxh3.Hash(buf[:]), i})
		}
	}
	slices.SortFunc(ring, func(a, b virtualNode) int {
		return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(nodes[a.node].ID, nodes[b.node].ID))
	})
	return ring
}
