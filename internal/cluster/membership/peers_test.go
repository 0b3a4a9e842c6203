package membership

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/test/peertest"
)

func TestReadinessIsPerProcess(t *testing.T) {
	var s peerTable
	expect := func(bootID uint64, localEpoch kv.Epoch, want bool) {
		t.Helper()
		if got := s.isServing(2, bootID, localEpoch); got != want {
			t.Errorf("boot ID %d at local epoch %d: isServing = %v", bootID, localEpoch, got)
		}
	}
	expect(1, 9, false) // no report yet
	s.recordStatus(2, readiness{bootID: 1, epoch: 5}, false, 0)
	expect(1, 9, false) // it does not serve yet
	s.recordStatus(2, readiness{bootID: 1, serving: true, epoch: 5}, false, 0)
	expect(1, 4, false) // it may be a new incarnation at 5
	expect(1, 5, true)
	expect(1, 4, false) // another caller still uses the previous topology
	s.recordStatus(2, readiness{bootID: 1, serving: true, epoch: 7}, false, 0)
	expect(1, 5, true) // the same process has been serving since epoch 5
	expect(2, 9, false)
	expect(0, 9, false)
	if !s.recordStatus(2, readiness{bootID: 1, stopping: true, epoch: 7}, false, 0) ||
		s.recordStatus(2, readiness{bootID: 2, epoch: 7}, false, 0) {
		t.Error("a stopping process is not distinguished from a starting one")
	}
	expect(1, 9, false)
	s.recordStatus(2, readiness{bootID: 3, serving: true, epoch: 7}, false, 0)
	if !s.recordStatus(2, readiness{bootID: 3, stopping: true, epoch: 7}, false, 0) {
		t.Error("the shutdown was not reported")
	}
	s.recordStatus(2, readiness{bootID: 3, serving: true, epoch: 7}, false, 0) // a delayed heartbeat
	expect(3, 9, false)
	s.recordStatus(2, readiness{bootID: 4, serving: true, epoch: 7}, false, 0)
	expect(4, 9, true)
}

// A request and a response travel on different connections, so a heartbeat can overtake an earlier one.
func TestDelayedHeartbeatIsNoShutdown(t *testing.T) {
	var s peerTable
	for _, isServing := range []bool{true, false} {
		h := &heartbeat{BootID: 1, Serving: isServing}
		if s.recordStatus(2, h.toReadiness(), false, 0) || !s.isServing(2, 1, 0) {
			t.Errorf("the node counts as stopped after a report with serving=%t", isServing)
		}
	}
}

// The leader is the first serving manager, which may be this node. If none serves, it is the first
// reachable one.
func TestLeaderIsFirstServingManager(t *testing.T) {
	ready := false
	m := connectParts(Config{Self: topology.Node{ID: 2}, IsReady: func() bool { return ready }})
	var slow kv.NodeID
	m.cfg.Peers = peertest.PeersWith(3, nodestate.Slow, func(id kv.NodeID) bool { return id == slow })
	m.network.Network = &peertest.Network{Nodes: map[kv.NodeID]*peertest.Node{1: {BootID: 11}, 3: {BootID: 13}}}
	top := new(topology.Topology)
	top.Epoch, top.Managers = 5, []kv.NodeID{1, 2, 3}
	expectLeader := func(want kv.NodeID) {
		t.Helper()
		if got := m.leaderID(top); got != want {
			t.Errorf("node %v leads, want %v", got, want)
		}
	}
	expectLeader(1) // no manager serves
	m.peers.recordStatus(3, readiness{bootID: 13, serving: true, epoch: 5}, false, 0)
	expectLeader(3)
	ready = true
	expectLeader(2)
	m.peers.recordStatus(1, (&heartbeat{Epoch: 5, BootID: 11}).toReadiness(), false, 0)
	expectLeader(2) // its store is being opened
	m.peers.recordStatus(1, (&heartbeat{Epoch: 5, BootID: 11, Serving: true}).toReadiness(), false, 0)
	expectLeader(1)
	slow = 1
	expectLeader(2)
	slow = 0
	ready = false
	m.peers.recordStatus(1, readiness{bootID: 12, serving: true, epoch: 5}, false, 0)
	expectLeader(3) // the report is not from the connected process
}

// The address of a non-member is dropped, but only after the node has had time to join.
func TestNonMemberAddressesExpire(t *testing.T) {
	m, p := newTestMember(t, 3)
	book := map[string]datadir.Address{"0000000000000002": {Peer: "two", AnnouncedAt: 1}, "0000000000000063": {Peer: "stranger", AnnouncedAt: 1}}
	if err := m.book.Merge(book); err != nil {
		t.Fatal(err)
	}
	since := map[kv.NodeID]time.Time{}
	for range 2 {
		m.pruneAddresses(m.View(), since)
	}
	if p.addrs[0x63] != "stranger" || len(since) != 1 {
		t.Errorf("addresses %v, tracked %v: the non-member was dropped too early", p.addrs, since)
	}
	since[0x63] = time.Now().Add(-nonMemberTTL - time.Second)
	m.pruneAddresses(m.View(), since)
	if p.addrs[0x63] != "" || m.book.PeerAddr(0x63) != "" || p.addrs[2] != "two" || m.book.PeerAddr(2) != "two" || len(since) > 0 {
		t.Errorf("addresses %v, tracked %v", p.addrs, since)
	}
	if err := m.book.Merge(book); err != nil || p.addrs[0x63] != "stranger" {
		t.Errorf("after a new announcement: error %v, addresses %v", err, p.addrs)
	}
}

// A sole member prunes addresses without reaching a peer, because it cannot have missed a join.
func TestSoleMemberPrunesAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, p := newTestMember(t, 1)
		m.cfg.Report, m.cfg.RecordAlive, m.cfg.IsServing = func() Report { return Report{} }, func() error { return nil }, func() bool { return true }
		if err := m.book.Merge(map[string]datadir.Address{"0000000000000063": {Peer: "stranger", AnnouncedAt: 1}}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*nonMemberTTL)
		defer cancel()
		m.Heartbeater.sendHeartbeats(ctx)
		if p.addrs[0x63] != "" {
			t.Error("the non-member's address was kept")
		}
	})
}

// A node starts without its disk and requests a new incarnation. If it restarts with the disk
// before the change is committed, it keeps its old incarnation.
func TestRestartCancelsRejoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := newTestMember(t, 40)
		m.cfg.IsReady = func() bool { return true }
		rejoin := func(bootID uint64) chan error {
			done := make(chan error, 1)
			go func() {
				_, err := m.admitter.StartIncarnation(t.Context(), 7, 1, bootID)
				done <- err
			}()
			synctest.Wait() // the request waits for a batch
			return done
		}
		late := rejoin(5)
		if err := m.Heartbeater.applyHeartbeat(7, &heartbeat{BootID: 6}); err != nil {
			t.Fatal(err)
		}
		if err := <-late; err == nil || m.incarnation(7) != 1 {
			t.Errorf("%v, incarnation %d", err, m.incarnation(7))
		}
		current := rejoin(6)
		if err := m.Heartbeater.applyHeartbeat(7, &heartbeat{BootID: 6}); err != nil {
			t.Fatal(err)
		}
		if err := <-current; err != nil || m.incarnation(7) != 2 {
			t.Errorf("%v, incarnation %d", err, m.incarnation(7))
		}
	})
}

func (m *Membership) incarnation(id kv.NodeID) kv.Incarnation {
	n, _ := m.Topology().Node(id)
	return n.Incarnation
}
