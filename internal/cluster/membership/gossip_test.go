package membership

import (
	"log/slog"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/gossip"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// port notes what it is told.
type port struct {
	peer.Network
	run      map[unkai.NodeID]uint64 // that are connected
	known    map[unkai.NodeID]string
	presumed map[unkai.NodeID]uint64
	kept     []unkai.NodeID
	keeps    int
	control  peer.Handler
}

func (p *port) Handle(kind peer.Kind, h peer.Handler) {
	if kind == peer.MsgControl {
		p.control = h
	}
}
func (p *port) IsAlive(id unkai.NodeID) bool                  { return p.run[id] != 0 }
func (p *port) BootID(id unkai.NodeID) uint64                 { return p.run[id] }
func (p *port) SetAddr(id unkai.NodeID, addr string)          { p.known[id] = addr }
func (p *port) SetPresumedBootID(id unkai.NodeID, run uint64) { p.presumed[id] = run }
func (p *port) KeepConnected(ids []unkai.NodeID)              { p.kept, p.keeps = ids, p.keeps+1 }

// joined is a member of a cluster of so many.
func joined(t *testing.T, members int) (*Membership, *port) {
	t.Helper()
	dir, err := datadir.Open(t.TempDir(), "memory", func() (uint64, error) { return 1, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	p := &port{run: map[unkai.NodeID]uint64{}, known: map[unkai.NodeID]string{}, presumed: map[unkai.NodeID]uint64{}}
	m, err := New(Config{
		Self: topology.Node{ID: 1, Weight: 1}, Address: func() string { return "one" }, Dir: dir, Network: p, RPC: rpc.NewEndpoint(1, p),
		Clock: clock.New(func() int64 { return 5 }, slog.New(slog.DiscardHandler)), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top.RaisedLevel = topology.MaxFeatureLevel
	for id := unkai.NodeID(2); len(top.Nodes) < members; id++ {
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	own, err := manager.Open(manager.Config{
		Self: 1, TopologyFile: nowhere{}, PaxosFile: nowhere{}, Network: alone{}, Now: func() int64 { return 5 },
		Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {},
	}, func() (topology.Topology, error) { return top, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = own.Close() })
	m.manager.Store(own)
	return m, p
}

// In a small cluster connections to all stay, and in a large one those to friends.
func TestConnectionsStay(t *testing.T) {
	m, p := joined(t, fewNodes)
	if p.kept == nil || len(p.kept) > 0 {
		t.Errorf("connections stay though nobody is known to be a member: %v", p.kept)
	}
	m.gossiper.keep(m.Topology())
	m.gossiper.keep(m.Topology())
	if p.kept != nil || p.keeps != 2 {
		t.Errorf("only those to %v stay, told %d times", p.kept, p.keeps)
	}
	m, p = joined(t, 200)
	m.gossiper.step(m.Topology())
	m.gossiper.keep(m.Topology())
	if n := len(p.kept); n < 4 || n > 20 || !slices.Equal(p.kept, m.gossiper.friends()) {
		t.Errorf("those to %d nodes stay", n)
	}
}

// A node that was away begins with the large cluster that it remembers, and hears then that it is small.
func TestConnectionsStayWhereFewAreLeft(t *testing.T) {
	large, _ := joined(t, fewNodes+1)
	small, p := joined(t, fewNodes)
	small.gossiper.keep(large.Topology())
	if p.kept == nil {
		t.Error("all connections stay in a large cluster")
	}
	small.gossiper.keep(small.Topology())
	if p.kept != nil {
		t.Errorf("only those to %v stay in a small one", p.kept)
	}
}

// What is said of a run that is over does not lead to where it was.
func TestAnOldAddressIsNoNews(t *testing.T) {
	m, p := joined(t, 20)
	const id = "0000000000000002"
	if err := m.book.Merge(map[string]datadir.Address{id: {Peer: "new", AnnouncedAt: 20, PrevAnnouncedAt: 9}}); err != nil {
		t.Fatal(err)
	}
	old, moved := gossip.Entry{ID: 2, BootID: 7, Version: 1, State: gossip.Accused, Accuser: 3}, map[string]datadir.Address{}
	old.Status.Addr = gossip.Address{Peer: "old", AnnouncedAt: 9, PrevAnnouncedAt: 8}
	m.gossiper.learn(map[unkai.NodeID]gossip.Entry{2: old}, moved)
	if p.known[2] != "new" || len(moved) > 0 {
		t.Errorf("it is looked for at %q, and %v is to be written down", p.known[2], moved)
	}
}

// Who died and was removed is forgotten.
func TestTheDeadAreForgottenWhenTheyAreRemoved(t *testing.T) {
	m, _ := joined(t, 20)
	moved := map[string]datadir.Address{}
	m.gossiper.dead.Store(&map[unkai.NodeID]uint64{2: 7, 99: 7})
	m.gossiper.learn(map[unkai.NodeID]gossip.Entry{98: {ID: 98, BootID: 7, Version: 1, State: gossip.Dead}}, moved)
	if dead := *m.gossiper.dead.Load(); len(dead) != 1 || dead[2] != 7 {
		t.Errorf("%v are remembered as dead", dead)
	}
}

// What others say of themselves, and of the dead, the rest of the node goes by.
func TestWhatIsHeardByGossip(t *testing.T) {
	m, p := joined(t, 20)
	m.gossiper.on.Store(true)
	top, moved := m.Topology(), map[string]datadir.Address{}
	serves := func(id unkai.NodeID) bool { return m.ServingFunc(top)(id) }
	e := gossip.Entry{ID: 2, BootID: 7, Version: 1, Status: gossip.Status{Serving: true, Full: true, Clients: 3, Addr: gossip.Address{Peer: "two", AnnouncedAt: 9, PrevAnnouncedAt: 8}}}
	stranger := e
	stranger.ID = 99
	left := map[unkai.NodeID]gossip.Entry{2: e, 99: stranger}
	p.run[2] = 6 // the run before
	m.gossiper.learn(left, moved)
	if len(left) != 1 || serves(2) || p.known[2] != "two" || p.presumed[2] != 7 || moved["0000000000000002"] != (datadir.Address{Peer: "two", AnnouncedAt: 9, PrevAnnouncedAt: 8}) {
		t.Errorf("%+v, %+v, %+v", left, p, moved)
	}
	p.run[2] = 7
	m.gossiper.learn(left, moved)
	if len(left) > 0 || !serves(2) || !m.IsFull(2) || m.ClientCount(2) != 3 {
		t.Errorf("%+v, serves %v", left, serves(2))
	}
	e.State = gossip.Dead
	m.gossiper.learn(map[unkai.NodeID]gossip.Entry{2: e}, moved)
	if serves(2) || m.IsReachable(2) || p.presumed[2] != 0 {
		t.Error("a dead node counts as there")
	}
	p.run[2] = 8
	e.State, e.BootID = gossip.Alive, 8
	m.gossiper.learn(map[unkai.NodeID]gossip.Entry{2: e}, moved)
	if !serves(2) {
		t.Error("its next run does not count")
	}
}
