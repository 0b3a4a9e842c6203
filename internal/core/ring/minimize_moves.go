package ring

import "slices"

// This file holds a late step of PlaceBuckets (placement.go), in which every bucket already has its
// replicas. A move is a replica on a node that did not hold the bucket in the old placement. Each move
// makes the cluster copy a bucket.

// maxMinimizeSteps bounds the work of minimizeMoves, counted in (replica, node) pairs examined.
// At the limit, the placement is still valid, but may have more moves than necessary.
const maxMinimizeSteps = 200 << 20

// minimizeMoves undoes unnecessary moves by negative cycle canceling (Klein 1967). In a cycle, each
// node gives one bucket to the next, so replica counts stay the same while more replicas return to
// their old nodes. Without zones, the number of moves is minimal once no such cycle exists.
func (p *placer) minimizeMoves() {
	stepsPerCycle := max(1, len(p.sets)*p.n*len(p.nodes))
	for range max(1, maxMinimizeSteps/stepsPerCycle) {
		if !p.cancelNegativeCycle() {
			return
		}
	}
}

// edge is the cheapest way for one node to give a bucket to another. cost is the change in the
// number of moves.
type edge struct{ cost, bucket int }

// infiniteCost marks a missing edge.
const infiniteCost = 1 << 40

// cancelNegativeCycle finds a negative cycle with Bellman-Ford and reports whether it applied one.
func (p *placer) cancelNegativeCycle() bool {
	n := len(p.nodes)
	edges := p.cheapestEdges()
	dist, from := make([]int, n), make([]int, n)
	for i := range from {
		from[i] = -1
	}
	for range n {
		changed := false
		for u := range n {
			for v := range n {
				if w := edges[u*n+v].cost; w != infiniteCost && dist[u]+w < dist[v] {
					dist[v] = dist[u] + w
					from[v] = u
					changed = true
				}
			}
		}
		if !changed {
			return false
		}
		if start := findCycle(from); start >= 0 {
			return p.applyCycle(edges, from, start)
		}
	}
	return false
}

// cheapestEdges returns the edge from node u to node v at index u*len(p.nodes)+v. Taking a bucket from a
// node that had it in the old placement adds a move, and returning it to such a node saves one.
func (p *placer) cheapestEdges() []edge {
	n := len(p.nodes)
	edges := make([]edge, n*n)
	for i := range edges {
		edges[i].cost = infiniteCost
	}
	isRetained := make([]bool, n)
	for b, set := range p.sets {
		for _, i := range p.retained[b] {
			isRetained[i] = true
		}
		for _, u := range set {
			for v := range n {
				cost := 0
				if isRetained[u] {
					cost++
				}
				if isRetained[v] {
					cost--
				}
				if e := &edges[u*n+v]; cost < e.cost && p.canPlace(b, v, u) {
					*e = edge{cost, b}
				}
			}
		}
		for _, i := range p.retained[b] {
			isRetained[i] = false
		}
	}
	return edges
}

// findCycle returns a node on a cycle of the predecessor graph from, or -1.
func findCycle(from []int) int {
	seen := make([]int, len(from))
	for start := range from {
		for i := start; i >= 0 && seen[i] != start+1; i = from[i] {
			if seen[i] != 0 {
				break // An earlier walk covered the rest.
			}
			seen[i] = start + 1
			if next := from[i]; next >= 0 && seen[next] == start+1 {
				return next
			}
		}
	}
	return -1
}

// applyCycle makes each node of the cycle give a bucket to the next. Two steps in the same bucket
// can together violate the zone rule. In that case it undoes all steps and returns false.
func (p *placer) applyCycle(edges []edge, from []int, start int) bool {
	n := len(p.nodes)
	type step struct{ bucket, slot, prev int }
	var done []step
	for v := start; ; {
		u := from[v]
		b := edges[u*n+v].bucket
		k := slices.Index(p.sets[b], u)
		if k < 0 || !p.canPlace(b, v, u) {
			for _, s := range slices.Backward(done) {
				p.sets[s.bucket][s.slot] = s.prev
			}
			return false
		}
		done = append(done, step{b, k, u})
		p.sets[b][k] = v
		v = u
		if v == start {
			return true
		}
	}
}
