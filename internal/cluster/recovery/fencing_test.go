package recovery

import (
	"slices"
	"testing"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// finishRequest returns the topology that the survivors of req install.
func finishRequest(t *testing.T, top *topology.Topology, req *disaster.Request) *topology.Topology {
	t.Helper()
	var inventories []disaster.Inventory
	for id := range req.Survivors {
		inventories = append(inventories, disaster.Inventory{Node: id, Topology: top.Encode()})
	}
	plan, err := disaster.NewPlan(req, inventories)
	if err != nil {
		t.Fatal(err)
	}
	return plan.Next
}

// checkFenced fails unless node 3, which has finished the request old, stops when it dials node 1, which
// has finished the request current.
func checkFenced(t *testing.T, top *topology.Topology, old, current *disaster.Request) {
	t.Helper()
	survivor := newNode(t, 1, finishRequest(t, top, current), state{})
	lost := newNode(t, 3, finishRequest(t, top, old), state{})
	lost.OnMismatch(peer.Mismatch{Node: 1, Cluster: survivor.HandshakeID(), Lineage: survivor.Lineage(3, false),
		IsMember: true})
	if got := lost.interruptions(); got != isFenced {
		t.Errorf("the lost node's interruptions are %q, want %q", got, isFenced)
	}
}

// Node 3 finishes a request and becomes unreachable before node 1 commits. The operator repeats the
// recovery without node 3. Node 1 then restarts, loses its memory store and renews the request.
func TestRenewedRequestFencesEarlierRequests(t *testing.T) {
	top := newTopology(t)
	first := &disaster.Request{Number: 1, ID: 11, Survivors: map[kv.NodeID]string{1: "", 3: ""}}
	p := newNode(t, 1, top, state{})
	p.pending = p.newRequest(&survey{top: top, reports: map[kv.NodeID]*report{1: {Request: first, Number: 1}}})
	if err := p.RenewRequest(); err != nil {
		t.Fatal(err)
	}
	checkFenced(t, top, first, p.cfg.Journal.Request())
}

// Each side of a partition has started a recovery, and node 3 has finished the earlier one. The operator
// repeats the recovery with one survivor from each side.
func TestNewRequestFencesConcurrentRequests(t *testing.T) {
	top := newTopology(t)
	earlier := &disaster.Request{Number: 1, ID: 11, Survivors: map[kv.NodeID]string{1: "", 3: ""}}
	later := &disaster.Request{Number: 1, ID: 13, Survivors: map[kv.NodeID]string{2: ""}}
	reports := map[kv.NodeID]*report{1: {Request: earlier, Number: 1}, 2: {Request: later, Number: 1}}
	req := newNode(t, 1, top, state{}).newRequest(&survey{top: top, reports: reports})
	checkFenced(t, top, earlier, req)
}

// A request lists each replaced request once. At the limit, it keeps the unfinished ones.
func TestListReplaced(t *testing.T) {
	var inherited []uint64
	for id := range uint64(disaster.MaxFenced) {
		inherited = append(inherited, 100+id)
	}
	first, second := &disaster.Request{ID: 1, Replaces: inherited}, &disaster.Request{ID: 2, Replaces: []uint64{1}}
	want := slices.Concat([]uint64{2, 1}, inherited)[:disaster.MaxFenced]
	if got := listReplaced(second, first, second); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
