package topology_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
)

// least is how many replicas have to move, whatever is done, so that each seat
// holds as many as it does in after: a minimum-cost flow between the buckets of
// before and these numbers, got by cancelling negative cycles of after.
func least(before, after topology.Topology) (n int) {
	old, now := make([][]unkai.Seat, len(before.ReplicaSets)), make([][]unkai.Seat, len(before.ReplicaSets))
	for b := range old {
		old[b], now[b] = before.ReplicaSets[b].Replicas, slices.Clone(after.ReplicaSets[b].Replicas)
	}
	for better(old, now, int(after.MaxSeat)) {
	}
	for b := range old {
		for _, s := range now[b] {
			if !slices.Contains(old[b], s) {
				n++
			}
		}
	}
	return n
}

// better lets seats pass buckets around in a circle so that fewer are moved,
// unless there is no such circle.
func better(old, now [][]unkai.Seat, seats int) bool {
	const far = 1 << 20
	cost := func(b int, s unkai.Seat) int {
		if slices.Contains(old[b], s) {
			return 0
		}
		return 1
	}
	price := make([][]int, seats+1) // of giving one bucket of the first to the second
	which := make([][]int, seats+1)
	for u := range price {
		price[u], which[u] = make([]int, seats+1), make([]int, seats+1)
		for v := range price[u] {
			price[u][v] = far
		}
	}
	for b := range now {
		for _, u := range now[b] {
			for v := 1; v <= seats; v++ {
				if p := cost(b, unkai.Seat(v)) - cost(b, u); p < price[u][v] && !slices.Contains(now[b], unkai.Seat(v)) {
					price[u][v], which[u][v] = p, b
				}
			}
		}
	}
	dist, from := make([]int, seats+1), make([]int, seats+1)
	last := 0
	for range seats + 1 {
		last = 0
		for u := 1; u <= seats; u++ {
			for v := 1; v <= seats; v++ {
				if price[u][v] < far && dist[u]+price[u][v] < dist[v] {
					dist[v], from[v], last = dist[u]+price[u][v], u, v
				}
			}
		}
	}
	if last == 0 {
		return false
	}
	for range seats {
		last = from[last]
	}
	for v := last; ; {
		u := from[v]
		set := now[which[u][v]]
		set[slices.Index(set, unkai.Seat(u))] = unkai.Seat(v)
		if v = u; v == last {
			return true
		}
	}
}

// emptied is a cluster of so many nodes in so many zones, to which some have come and of
// which some have gone, and one of whose nodes has lost what it held just now.
func emptied(t *testing.T, r *rand.Rand, nodes, zones int) (topology.Topology, unkai.NodeID) {
	t.Helper()
	top := first(t, 3, 2, 2)
	var ids []unkai.NodeID
	for id := unkai.NodeID(11); len(ids) < nodes-1; id++ {
		n := topology.Node{ID: id, Weight: 1}
		if zones > 0 {
			n.Zone = fmt.Sprint(int(id) % zones)
		}
		top = joined(t, top, n)
		ids = append(ids, id)
		if r.IntN(3) > 0 || len(ids) == nodes-1 {
			top = ended(t, begun(t, top, attach(ids[len(top.AttachedNodes())-1:]...)), nil)
		}
	}
	lost := ids[r.IntN(len(ids))]
	next, err := top.StartNewIncarnation(lost)
	if err != nil {
		t.Fatal(err)
	}
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	return next, lost
}

// loads are nodes that all say the same, but that some are full.
func loads(top topology.Topology, full func(unkai.NodeID) bool) (out []topology.NodeLoad) {
	for _, n := range top.Nodes {
		out = append(out, topology.NodeLoad{Node: n.ID, Alive: true, Bytes: 1000, Used: 1000, Full: full(n.ID)})
	}
	return out
}

// A node that has lost what it held gets that again, and no other gets anything: they may be
// full.
func TestARefillIsForOneNode(t *testing.T) {
	for seed := range uint64(120) {
		r := rand.New(rand.NewPCG(seed, 3))
		top, lost := emptied(t, r, 4+r.IntN(6), 0)
		p, err := top.Plan(attach(lost), loads(top, func(id unkai.NodeID) bool { return id != lost }))
		if err != nil || len(p.NoSpace) > 0 {
			t.Errorf("seed %d, %d nodes: no room at %v, %v", seed, len(top.Nodes), p.NoSpace, err)
		}
	}
}

// Nodes that are to get nothing get nothing, whatever a change does, as far as others can
// take it.
func TestNothingForTheFull(t *testing.T) {
	for seed := range uint64(120) {
		r := rand.New(rand.NewPCG(seed, 4))
		top, lost := emptied(t, r, 4+r.IntN(6), r.IntN(5))
		full := func(id unkai.NodeID) bool { return id != lost }
		for _, n := range top.Nodes {
			if full(n.ID) && r.IntN(2) == 0 { // which makes shares uneven
				next, err := top.SetWeightAndZone(topology.Change{Kind: topology.KindWeigh, Nodes: []unkai.NodeID{n.ID}, Weight: 1 + r.IntN(3)})
				if err != nil {
					t.Fatal(err)
				}
				top.Nodes = next.Nodes
			}
		}
		c := attach(lost)
		for _, n := range top.Nodes {
			if full(n.ID) {
				c.FullNodes = append(c.FullNodes, n.ID)
			}
		}
		p, err := top.Plan(c, loads(top, full))
		if err != nil || len(p.NoSpace) > 0 {
			t.Errorf("seed %d: no room at %v, %v", seed, p.NoSpace, err)
		}
		next := begun(t, top, c)
		if r.IntN(2) == 0 { // what is sent again goes to the same
			next = sent(next)
			if next, err = next.StartNewIncarnation(lost); err != nil {
				t.Fatal(err)
			}
		}
		next = ended(t, next, nil)
		for b := range next.ReplicaSets {
			for _, seat := range next.ReplicaSets[b].Replicas {
				if n, _ := next.NodeBySeat(seat); full(n.ID) && !slices.Contains(top.ReplicaSets[b].Replicas, seat) {
					t.Fatalf("seed %d: bucket %d comes to node %v, which is full", seed, b, n.ID)
				}
			}
		}
		if next.CountUnderReplicated() > 0 {
			t.Errorf("seed %d: %d buckets are under-replicated", seed, next.CountUnderReplicated())
		}
	}
}
