package ring

import (
	"cmp"
	"math"
	"slices"
)

// This file holds the two steps of PlaceBuckets (placement.go) that balance the load. computeQuotas decides how
// many replicas each node should hold, before they are placed. balancePrimaries runs last and reorders each
// bucket's replicas.

// claim is a zone's or a node's claim to a share of the replicas.
type claim struct {
	weight, minShare, maxShare int
	current                    int // Replicas held now; a claim above its share is rounded up first
}

// apportion divides total among claims by weight, rounding each share up or down within its bounds.
// The bounds must permit a solution.
func apportion(total int, claims []claim) []int {
	out := make([]int, len(claims))
	fixed := make([]bool, len(claims))
	for {
		remaining, weight := total, 0
		for i, p := range claims {
			if fixed[i] {
				remaining -= out[i]
			} else {
				weight += p.weight
			}
		}
		// Clamp the claims that are out of bounds. Minimums come first, because they reduce the
		// other shares.
		again := false
		for i, p := range claims {
			if !fixed[i] && remaining*p.weight < p.minShare*weight {
				out[i] = p.minShare
				fixed[i] = true
				again = true
			}
		}
		if again {
			continue
		}
		for i, p := range claims {
			if !fixed[i] && remaining*p.weight > p.maxShare*weight {
				out[i] = p.maxShare
				fixed[i] = true
				again = true
			}
		}
		if again {
			continue
		}
		var roundable []int
		remainder := remaining
		for i, p := range claims {
			if !fixed[i] {
				out[i] = remaining * p.weight / weight
				remainder -= out[i]
				if out[i] < p.maxShare && remaining*p.weight%weight != 0 {
					roundable = append(roundable, i)
				}
			}
		}
		// A claim that already holds exactly its share is rounded up last, because it needs no move
		// at all.
		rank := func(i int) int {
			if claims[i].current == out[i] {
				return math.MinInt
			}
			return claims[i].current - out[i]
		}
		slices.SortStableFunc(roundable, func(a, b int) int { return cmp.Compare(rank(b), rank(a)) })
		for _, i := range roundable {
			if remainder > 0 {
				out[i]++
				remainder--
			}
		}
		for i := range claims { // If rounding hit a bound, give the rest to any claim with capacity.
			for remainder > 0 && out[i] < claims[i].maxShare {
				out[i]++
				remainder--
			}
		}
		return out
	}
}

// maxReplicas returns how many replicas node i can hold: one of each bucket, or only as many as it has now if it is out
// of space.
func (p *placer) maxReplicas(i, buckets int) int {
	if p.nodes[i].Full {
		return p.count[i]
	}
	return buckets
}

// computeQuotas returns how many replicas each node should hold. It apportions them first among the
// zones and then among the nodes of each zone.
func (p *placer) computeQuotas(buckets int) []int {
	zones := make([]claim, p.zoneCount)
	members := make([][]int, p.zoneCount)
	for i, n := range p.nodes {
		z := p.zone[i]
		zones[z].weight += n.Weight
		zones[z].current += p.count[i]
		members[z] = append(members[z], i)
	}
	for z := range zones {
		capacity := 0
		for _, i := range members[z] {
			capacity += p.maxReplicas(i, buckets)
		}
		zones[z].maxShare = min(capacity, p.maxPerZone*buckets)
		if p.zoneCount <= p.n { // Every bucket then needs a replica in each zone.
			zones[z].minShare = min(capacity, buckets)
		}
	}
	out := make([]int, len(p.nodes))
	for z, total := range apportion(buckets*p.n, zones) {
		claims := make([]claim, len(members[z]))
		for k, i := range members[z] {
			claims[k] = claim{weight: p.nodes[i].Weight, maxShare: p.maxReplicas(i, buckets), current: p.count[i]}
		}
		for k, q := range apportion(total, claims) {
			out[members[z][k]] = q
		}
	}
	return out
}

// balancePrimaries makes each node the primary for its share of the buckets, changing as few
// primaries as possible.
func (p *placer) balancePrimaries(old Placement) {
	for b, set := range p.sets {
		if old != nil && len(old[b]) > 0 { // Keep the old primary if it is still a replica.
			if i, ok := p.index[old[b][0]]; ok {
				if k := slices.Index(set, i); k > 0 {
					copy(set[1:k+1], set[:k])
					set[0] = i
				}
			}
		}
	}
	want := make([]int, len(p.nodes))
	for i := range want {
		want[i] = (p.count[i] + p.n - 1) / p.n // One in n of its replicas, rounded up
	}
	p.primaryOf = make([][]int, len(p.nodes))
	for b, set := range p.sets {
		p.primaryOf[set[0]] = append(p.primaryOf[set[0]], b)
	}
	for i := range p.nodes {
		for len(p.primaryOf[i]) > want[i] && p.shedPrimary(i, want) {
		}
	}
}

// shedPrimary makes node i the primary of one bucket fewer. It searches breadth-first for a chain
// of nodes, each taking a bucket from the previous one, that ends at a node below its target.
func (p *placer) shedPrimary(i int, want []int) bool {
	reached := make([]*hop, len(p.nodes))
	reached[i] = &hop{-1, -1}
	queue := make([]int, 1, len(p.nodes))
	queue[0] = i
	for found := 1; len(queue) > 0; {
		u := queue[0]
		queue = queue[1:]
		if len(p.primaryOf[u]) < want[u] {
			for h := reached[u]; h.from >= 0; h = reached[u] {
				set := p.sets[h.bucket]
				k := slices.Index(set, u)
				set[0], set[k] = set[k], set[0]
				p.movePrimary(h.from, u, h.bucket)
				u = h.from
			}
			return true
		}
		for _, b := range p.primaryOf[u] {
			if found == len(p.nodes) {
				break
			}
			for _, v := range p.sets[b][1:] {
				if reached[v] == nil {
					reached[v] = &hop{u, b}
					queue = append(queue, v)
					found++
				}
			}
		}
	}
	return false
}

// movePrimary updates primaryOf after the primary of bucket has changed.
func (p *placer) movePrimary(from, to, bucket int) {
	pos, _ := slices.BinarySearch(p.primaryOf[from], bucket)
	p.primaryOf[from] = slices.Delete(p.primaryOf[from], pos, pos+1)
	pos, _ = slices.BinarySearch(p.primaryOf[to], bucket)
	p.primaryOf[to] = slices.Insert(p.primaryOf[to], pos, bucket)
}
