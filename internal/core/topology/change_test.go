package topology_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// minMoves returns the minimum number of replica moves that gives each seat as many replicas as it
// has in after. It solves a minimum-cost flow problem by canceling negative cycles.
func minMoves(before, after topology.Topology) (n int) {
	old, cur := make([][]kv.Seat, len(before.ReplicaSets)), make([][]kv.Seat, len(before.ReplicaSets))
	for b := range old {
		old[b], cur[b] = before.ReplicaSets[b].Replicas, slices.Clone(after.ReplicaSets[b].Replicas)
	}
	for cancelNegativeCycle(old, cur, int(after.MaxSeat)) {
	}
	for b := range old {
		for _, s := range cur[b] {
			if !slices.Contains(old[b], s) {
				n++
			}
		}
	}
	return n
}

// cancelNegativeCycle passes buckets around one cycle of seats to save moves. It returns false if
// there is no such cycle.
func cancelNegativeCycle(old, cur [][]kv.Seat, seats int) bool {
	const infinite = 1 << 20
	cost := func(b int, s kv.Seat) int {
		if slices.Contains(old[b], s) {
			return 0
		}
		return 1
	}
	price := make([][]int, seats+1) // price[u][v] is the cost of giving a bucket of u to v.
	bucket := make([][]int, seats+1)
	for u := range price {
		price[u], bucket[u] = make([]int, seats+1), make([]int, seats+1)
		for v := range price[u] {
			price[u][v] = infinite
		}
	}
	for b := range cur {
		for _, u := range cur[b] {
			for v := 1; v <= seats; v++ {
				if p := cost(b, kv.Seat(v)) - cost(b, u); p < price[u][v] && !slices.Contains(cur[b], kv.Seat(v)) {
					price[u][v], bucket[u][v] = p, b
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
				if price[u][v] < infinite && dist[u]+price[u][v] < dist[v] {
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
		set := cur[bucket[u][v]]
		set[slices.Index(set, kv.Seat(u))] = kv.Seat(v)
		if v = u; v == last {
			return true
		}
	}
}

// newClusterWithWipedNode grows a cluster in random steps and then makes one node lose its data.
func newClusterWithWipedNode(t *testing.T, r *rand.Rand, nodes, zones int) (topology.Topology, kv.NodeID) {
	t.Helper()
	top := newSingleNode(t, 3, 2, 2)
	var ids []kv.NodeID
	for id := kv.NodeID(11); len(ids) < nodes-1; id++ {
		n := topology.Node{ID: id, Weight: 1}
		if zones > 0 {
			n.Zone = fmt.Sprint(int(id) % zones)
		}
		top = mustJoin(t, top, n)
		ids = append(ids, id)
		if r.IntN(3) > 0 || len(ids) == nodes-1 {
			top = mustFinishJob(t, mustStartJob(t, top, attachChange(ids[len(top.AttachedNodes())-1:]...)), nil)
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

// uniformLoads returns loads that differ only in whether the node is full.
func uniformLoads(top topology.Topology, isFull func(kv.NodeID) bool) (out []topology.NodeLoad) {
	for _, n := range top.Nodes {
		out = append(out, topology.NodeLoad{Node: n.ID, Alive: true, Bytes: 1000, Used: 1000, Full: isFull(n.ID)})
	}
	return out
}

// Refilling a wiped node must move nothing to the other nodes, which may be full.
func TestRefillMovesDataOnlyToWipedNode(t *testing.T) {
	for seed := range uint64(120) {
		r := rand.New(rand.NewPCG(seed, 3))
		top, lost := newClusterWithWipedNode(t, r, 4+r.IntN(6), 0)
		p, err := top.Plan(attachChange(lost), uniformLoads(top, func(id kv.NodeID) bool { return id != lost }))
		if err != nil || len(p.NoSpace) > 0 {
			t.Errorf("seed %d, %d nodes: NoSpace = %v, err = %v", seed, len(top.Nodes), p.NoSpace, err)
		}
	}
}

func TestFullNodesReceiveNoBuckets(t *testing.T) {
	for seed := range uint64(120) {
		r := rand.New(rand.NewPCG(seed, 4))
		top, lost := newClusterWithWipedNode(t, r, 4+r.IntN(6), r.IntN(5))
		isFull := func(id kv.NodeID) bool { return id != lost }
		for _, n := range top.Nodes {
			if isFull(n.ID) && r.IntN(2) == 0 { // Make the shares uneven.
				next, err := top.SetWeightAndZone(topology.Change{Kind: topology.KindWeigh, Nodes: []kv.NodeID{n.ID}, Weight: 1 + r.IntN(3)})
				if err != nil {
					t.Fatal(err)
				}
				top.Nodes = next.Nodes
			}
		}
		c := attachChange(lost)
		for _, n := range top.Nodes {
			if isFull(n.ID) {
				c.FullNodes = append(c.FullNodes, n.ID)
			}
		}
		p, err := top.Plan(c, uniformLoads(top, isFull))
		if err != nil || len(p.NoSpace) > 0 {
			t.Errorf("seed %d: NoSpace = %v, err = %v", seed, p.NoSpace, err)
		}
		next := mustStartJob(t, top, c)
		if r.IntN(2) == 0 { // Retried migrations must avoid full nodes too.
			next = startAllQueued(next)
			if next, err = next.StartNewIncarnation(lost); err != nil {
				t.Fatal(err)
			}
		}
		next = mustFinishJob(t, next, nil)
		for b := range next.ReplicaSets {
			for _, seat := range next.ReplicaSets[b].Replicas {
				if n, _ := next.NodeBySeat(seat); isFull(n.ID) && !slices.Contains(top.ReplicaSets[b].Replicas, seat) {
					t.Fatalf("seed %d: bucket %d moved to full node %v", seed, b, n.ID)
				}
			}
		}
		if next.CountUnderReplicated() > 0 {
			t.Errorf("seed %d: %d buckets are under-replicated", seed, next.CountUnderReplicated())
		}
	}
}
