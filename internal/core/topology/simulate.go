package topology

import (
	"errors"
	"fmt"

	"unkai/internal/core/kv"
)

// Layout describes a hypothetical cluster for placement simulation.
// An operator can use it to see how evenly the buckets would be spread, and how many would move when nodes
// are added or removed.
type Layout struct {
	Nodes   int
	Zones   int // Assigned round-robin; 0 or 1 means no zones
	Buckets int
	N       int
	Weights []int // Assigned round-robin; if empty, all weights are 1
	// The simulation adds Add nodes and then removes the first Remove nodes.
	Add, Remove int
}

// SimulationStep is one simulated change and its plan. The first step shows the initial placement
// and moves nothing.
type SimulationStep struct {
	Name string
	Plan Plan
}

// Simulate places the layout's buckets and applies its changes. It returns one plan for the initial
// nodes, and one each for adding and removing nodes if the layout does so.
func (l Layout) Simulate() ([]SimulationStep, error) {
	hasNegativeCount := l.Add < 0 || l.Remove < 0 || l.Zones < 0
	keepsNode := l.Nodes >= 1 && l.Remove < l.Nodes+l.Add
	if hasNegativeCount || !keepsNode {
		return nil, errors.New("topology: at least one node must remain, and counts must not be negative")
	}
	if l.Nodes+l.Add > maxSimulatedNodes {
		return nil, fmt.Errorf("topology: %d nodes exceed the maximum of %d", l.Nodes+l.Add, maxSimulatedNodes)
	}
	for _, w := range l.Weights {
		if w < 1 || w > MaxWeight {
			return nil, fmt.Errorf("topology: the weight must be from 1 to %d, not %d", MaxWeight, w)
		}
	}
	totalWeight := 0
	for i := range l.Nodes + l.Add {
		totalWeight += l.makeNode(i).Weight
	}
	if totalWeight > maxSimulatedWeight {
		return nil, fmt.Errorf("topology: the total weight %d exceeds the maximum of %d",
			totalWeight, maxSimulatedWeight)
	}
	t := New(1, l.Buckets, l.N, l.N/2+1, l.N/2+1, l.makeNode(0))
	if err := t.Seal(); err != nil {
		return nil, err
	}
	others, err := t.joinLayoutNodes(l, 1, l.Nodes)
	if err != nil {
		return nil, err
	}
	if t, err = t.placeFromScratch(others); err != nil {
		return nil, err
	}
	steps := []SimulationStep{}
	addStep := func(name string, c Change) error {
		p, err := t.Plan(c, nil)
		if err != nil {
			return err
		}
		steps = append(steps, SimulationStep{name, p})
		t = p.next.afterMigrations()
		if next, ok := t.RemoveDrained(); ok {
			t = next
		}
		return nil
	}
	if err := addStep(fmt.Sprintf("%d nodes", l.Nodes), Change{Kind: KindRebalance}); err != nil {
		return nil, err
	}
	if l.Add > 0 {
		added, err := t.joinLayoutNodes(l, l.Nodes, l.Nodes+l.Add)
		if err != nil {
			return nil, err
		}
		if err := addStep(fmt.Sprintf("add %d", l.Add), Change{Kind: KindAttach, Nodes: added}); err != nil {
			return nil, err
		}
	}
	if l.Remove > 0 {
		c := Change{Kind: KindDetach}
		for i := range l.Remove {
			c.Nodes = append(c.Nodes, l.makeNode(i).ID)
		}
		if err := addStep(fmt.Sprintf("remove %d", l.Remove), c); err != nil {
			return nil, err
		}
	}
	return steps, nil
}

// maxSimulatedNodes bounds the time and memory of a simulation.
const maxSimulatedNodes = 1000

// maxSimulatedWeight limits the total weight, because each unit adds virtual nodes in memory.
const maxSimulatedWeight = 20_000

// makeNode returns the layout's i-th node. The IDs are spread out like random ones. Their lowest bit is
// set, because 0 is not a valid ID.
func (l Layout) makeNode(i int) Node {
	n := Node{ID: kv.NodeID(uint64(i+1)*0x9E3779B97F4A7C15 | 1), Weight: 1}
	if len(l.Weights) > 0 {
		n.Weight = l.Weights[i%len(l.Weights)]
	}
	if l.Zones > 1 {
		n.Zone = fmt.Sprintf("z%d", i%l.Zones+1)
	}
	return n
}

// joinLayoutNodes joins the layout's nodes with indexes in [from, to).
func (t *Topology) joinLayoutNodes(l Layout, from, to int) (ids []kv.NodeID, err error) {
	for i := from; i < to; i++ {
		n := l.makeNode(i)
		if *t, err = t.Join(n); err != nil {
			return nil, err
		}
		ids = append(ids, n.ID)
	}
	return ids, nil
}

// placeFromScratch attaches ids and places the buckets as a new cluster would. It first assigns all buckets to a
// retired seat.
func (t *Topology) placeFromScratch(ids []kv.NodeID) (Topology, error) {
	next := t.cloneNext()
	for b := range next.ReplicaSets { // A retired seat forces a fresh placement.
		next.ReplicaSets[b].Replicas = []kv.Seat{next.MaxSeat + 1}
	}
	next.MaxSeat++
	return next.Attach(ids...)
}
