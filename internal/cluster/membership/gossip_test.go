package membership

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/gossip"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
	"unkai/internal/test/managertest"
	"unkai/internal/test/peertest"
)

// configRecorder records the calls that configure it.
type configRecorder struct {
	*peertest.Network
	addrs    map[kv.NodeID]string
	presumed map[kv.NodeID]uint64
	pinned   []kv.NodeID
	pinCalls int
}

func (p *configRecorder) Handle(peer.Kind, peer.Handler)                {}
func (p *configRecorder) SetAddr(id kv.NodeID, addr string)             { p.addrs[id] = addr }
func (p *configRecorder) SetPresumedBootID(id kv.NodeID, bootID uint64) { p.presumed[id] = bootID }
func (p *configRecorder) KeepConnected(ids []kv.NodeID)                 { p.pinned, p.pinCalls = ids, p.pinCalls+1 }

// newTestMember returns node 1 of a cluster with the given number of members.
func newTestMember(t *testing.T, members int) (*Membership, *configRecorder) {
	t.Helper()
	dir, err := datadir.Open(t.TempDir(), "memory", func() (uint64, error) { return 1, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	p := &configRecorder{Network: peertest.New(peertest.Node{}), addrs: map[kv.NodeID]string{}, presumed: map[kv.NodeID]uint64{}}
	m, err := New(Config{
		Self: topology.Node{ID: 1, Weight: 1}, Address: func() string { return "one" }, Dir: dir, Network: p, RPC: rpc.NewEndpoint(1, p),
		Clock: clock.New(func() int64 { return 5 }, slog.New(slog.DiscardHandler)), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for id := kv.NodeID(2); len(top.Nodes) < members; id++ {
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	mgr, err := managertest.Open(manager.Config{
		Self: 1, TopologyFile: discardFile{}, PaxosFile: discardFile{}, Call: failCall, Now: func() int64 { return 5 },
		Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {},
	}, func() (topology.Topology, error) { return top, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mgr.Close() })
	m.votingManager.Store(mgr)
	m.openManager.Store(mgr)
	return m, p
}

// A small cluster keeps all connections open, and a large one only those to gossip targets.
func TestPinnedConnections(t *testing.T) {
	m, p := newTestMember(t, maxSmallCluster)
	if p.pinned == nil || len(p.pinned) > 0 {
		t.Errorf("connections are pinned before the members are known: %v", p.pinned)
	}
	m.gossiper.updateConnections(m.Topology())
	m.gossiper.updateConnections(m.Topology())
	if p.pinned != nil || p.pinCalls != 2 {
		t.Errorf("pinned %v after %d calls, want all nodes after 2", p.pinned, p.pinCalls)
	}
	m, p = newTestMember(t, 200)
	m.gossiper.stepProtocol(m.Topology())
	m.gossiper.updateConnections(m.Topology())
	if n := len(p.pinned); n < 4 || n > 20 || !slices.Equal(p.pinned, m.gossiper.gossipTargets()) {
		t.Errorf("pinned %d connections, want those to the gossip targets", n)
	}
}

// A node restarts with the topology of a large cluster, then learns that the cluster has shrunk.
func TestAllConnectionsArePinnedAfterClusterShrinks(t *testing.T) {
	large, _ := newTestMember(t, maxSmallCluster+1)
	small, p := newTestMember(t, maxSmallCluster)
	small.gossiper.updateConnections(large.Topology())
	if p.pinned == nil {
		t.Error("all connections are pinned in a large cluster")
	}
	small.gossiper.updateConnections(small.Topology())
	if p.pinned != nil {
		t.Errorf("only %v are pinned in a small cluster", p.pinned)
	}
}

// Gossip about an earlier process does not overwrite a newer address.
func TestGossipedOldAddressIsIgnored(t *testing.T) {
	m, p := newTestMember(t, 20)
	const id = "0000000000000002"
	if err := m.book.Merge(map[string]datadir.Address{id: {Peer: "new", AnnouncedAt: 20}}); err != nil {
		t.Fatal(err)
	}
	old, moved := gossip.Entry{ID: 2, BootID: 7, Version: 1, State: gossip.Accused, Accuser: 3}, map[string]datadir.Address{}
	old.Status.Addr = gossip.Address{Peer: "old", AnnouncedAt: 9}
	m.gossiper.applyEntries(map[kv.NodeID]gossip.Entry{2: old}, moved)
	if p.addrs[2] != "new" || len(moved) > 0 {
		t.Errorf("got address %q and pending writes %v, want the new address and none", p.addrs[2], moved)
	}
}

func TestRemovedNodesLeaveDeadSet(t *testing.T) {
	m, _ := newTestMember(t, 20)
	moved := map[string]datadir.Address{}
	m.dead.Store(&map[kv.NodeID]uint64{2: 7, 99: 7})
	m.gossiper.applyEntries(map[kv.NodeID]gossip.Entry{98: {ID: 98, BootID: 7, Version: 1, State: gossip.Dead}}, moved)
	if dead := *m.dead.Load(); len(dead) != 1 || dead[2] != 7 {
		t.Errorf("got dead set %v, want only node 2", dead)
	}
}

func TestGossipUpdatesPeerState(t *testing.T) {
	m, p := newTestMember(t, 20)
	m.isGossiping.Store(true)
	top, moved := m.Topology(), map[string]datadir.Address{}
	serves := func(id kv.NodeID) bool { return m.ServingFunc(top)(id) }
	e := gossip.Entry{ID: 2, BootID: 7, Version: 1, Status: gossip.Status{
		Serving: true, Full: true, Clients: 3, Addr: gossip.Address{Peer: "two", AnnouncedAt: 9},
	}}
	nonMember := e
	nonMember.ID = 99
	pending := map[kv.NodeID]gossip.Entry{2: e, 99: nonMember}
	p.Nodes[2] = &peertest.Node{BootID: 6} // the previous process
	m.gossiper.applyEntries(pending, moved)
	if len(pending) != 1 || serves(2) || p.addrs[2] != "two" || p.presumed[2] != 7 ||
		moved["0000000000000002"] != (datadir.Address{Peer: "two", AnnouncedAt: 9}) {
		t.Errorf("%+v, %+v, %+v", pending, p, moved)
	}
	p.Nodes[2] = &peertest.Node{BootID: 7}
	m.gossiper.applyEntries(pending, moved)
	if len(pending) > 0 || !serves(2) || !m.IsFull(2) || m.ClientCount(2) != 3 {
		t.Errorf("%+v, serves %v", pending, serves(2))
	}
	e.State = gossip.Dead
	m.gossiper.applyEntries(map[kv.NodeID]gossip.Entry{2: e}, moved)
	if serves(2) || m.IsReachable(2) || p.presumed[2] != 0 {
		t.Error("a dead node counts as reachable")
	}
	p.Nodes[2] = &peertest.Node{BootID: 8}
	e.State, e.BootID = gossip.Alive, 8
	m.gossiper.applyEntries(map[kv.NodeID]gossip.Entry{2: e}, moved)
	if !serves(2) {
		t.Error("the restarted node does not count as serving")
	}
}

func failCall(context.Context, kv.NodeID, []byte) ([]byte, error) {
	return nil, errors.New("no other nodes")
}
