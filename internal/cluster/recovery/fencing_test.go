package recovery

import (
	"errors"
	"log/slog"
	"testing"

	"unkai"
	"unkai/internal/core/disaster"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

// fixedMembers is a view of the cluster that has only a topology.
type fixedMembers struct {
	Members
	top *topology.Topology
}

func (m fixedMembers) KnownTopology() *topology.Topology { return m.top }

// newTopology returns a cluster of the nodes 1 to 3.
func newTopology(t *testing.T) *topology.Topology {
	t.Helper()
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for _, id := range []unkai.NodeID{2, 3} {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return &top
}

// newParticipant returns a node with an empty journal and no network.
func newParticipant(t *testing.T, self unkai.NodeID, top *topology.Topology) *Participant {
	t.Helper()
	lastID := uint64(100)
	newID := func() (uint64, error) {
		lastID += 2
		return lastID, nil
	}
	dir, err := datadir.Open(t.TempDir(), "memory", newID)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	journal, _, err := OpenJournal(dir)
	if err != nil {
		t.Fatal(err)
	}
	return &Participant{cfg: Config{
		Self:        self,
		Journal:     journal,
		Members:     fixedMembers{top: top},
		StoreStatus: func() StoreStatus { return StoreStatus{IsMemory: true} },
		Interrupt:   func(error) {},
		NewID:       newID,
		Now:         func() int64 { return 1 },
		Log:         slog.New(slog.DiscardHandler),
	}}
}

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
	survivor := newParticipant(t, 1, finishRequest(t, top, current))
	lost := newParticipant(t, 3, finishRequest(t, top, old))
	var cause error
	lost.cfg.Interrupt = func(err error) { cause = err }
	lost.OnMismatch(peer.Mismatch{Node: 1, Cluster: survivor.HandshakeID(), Lineage: survivor.Lineage(3), IsMember: true})
	if !errors.Is(cause, ErrFenced) {
		t.Errorf("the lost node was interrupted with %v, want ErrFenced", cause)
	}
}

// Node 3 finishes a request and becomes unreachable before node 1 commits. The operator repeats the
// recovery without node 3. Node 1 then restarts, loses its memory store and renews the request.
func TestRenewedRequestFencesEarlierRequests(t *testing.T) {
	top := newTopology(t)
	first := &disaster.Request{Number: 1, ID: 11, Survivors: map[unkai.NodeID]string{1: "", 3: ""}}
	p := newParticipant(t, 1, top)
	var err error
	p.pending, err = p.newRequest(&survey{top: top, reports: map[unkai.NodeID]*report{1: {Request: first, Number: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.RenewRequest(); err != nil {
		t.Fatal(err)
	}
	checkFenced(t, top, first, p.cfg.Journal.Request())
}

// Each side of a partition has started a recovery, and node 3 has finished the earlier one. The operator
// repeats the recovery with one survivor from each side.
func TestNewRequestFencesConcurrentRequests(t *testing.T) {
	top := newTopology(t)
	earlier := &disaster.Request{Number: 1, ID: 11, Survivors: map[unkai.NodeID]string{1: "", 3: ""}}
	later := &disaster.Request{Number: 1, ID: 13, Survivors: map[unkai.NodeID]string{2: ""}}
	reports := map[unkai.NodeID]*report{1: {Request: earlier, Number: 1}, 2: {Request: later, Number: 1}}
	req, err := newParticipant(t, 1, top).newRequest(&survey{top: top, reports: reports})
	if err != nil {
		t.Fatal(err)
	}
	checkFenced(t, top, earlier, req)
}
