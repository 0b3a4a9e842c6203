package membership

import (
	"context"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
)

func TestReadinessIsOfOneRun(t *testing.T) {
	var s peerTable
	expect := func(run uint64, known unkai.Epoch, want bool) {
		t.Helper()
		if got := s.serves(2, run, known); got != want {
			t.Errorf("run %d, with epoch %d known: %v", run, known, got)
		}
	}
	expect(1, 9, false) // it has said nothing
	s.heartbeat(2, readiness{run: 1, epoch: 5}, false, 0)
	expect(1, 9, false) // it does not serve yet
	s.heartbeat(2, readiness{run: 1, serves: true, epoch: 5}, false, 0)
	expect(1, 4, false) // it may be a new incarnation at 5
	expect(1, 5, true)
	s.heartbeat(2, readiness{run: 1, serves: true, epoch: 7}, false, 0)
	expect(1, 5, true) // it was whole at 5, and runs still
	expect(2, 9, false)
	expect(0, 9, false)
	if !s.heartbeat(2, readiness{run: 1, epoch: 7}, false, 0) || s.heartbeat(2, readiness{run: 2, epoch: 7}, false, 0) {
		t.Error("who stops is not told from who starts")
	}
	expect(1, 9, false)
	s.heartbeat(2, readiness{run: 3, serves: true, epoch: 7}, false, 0)
	if !s.heartbeat(2, readiness{run: 3, last: true, epoch: 7}, false, 0) {
		t.Error("who ends is not told")
	}
	s.heartbeat(2, readiness{run: 3, serves: true, epoch: 7}, false, 0) // it was on its way
	expect(3, 9, false)
	s.heartbeat(2, readiness{run: 4, serves: true, epoch: 7}, false, 0)
	expect(4, 9, true)
}

// Who is of an earlier build says nothing of that, and counts as there while it is connected.
func TestWhoSaysNothingCountsByItsConnection(t *testing.T) {
	for text, want := range map[string]readiness{
		`{"epoch":5,"book":null}`:                                     {run: 7, serves: true, epoch: 5},
		`{"epoch":5,"book":null,"run":6,"serves":false}`:              {run: 6, epoch: 5},
		`{"epoch":5,"book":null,"run":6,"serves":true}`:               {run: 6, serves: true, epoch: 5},
		`{"epoch":5,"book":null,"serves":false}`:                      {epoch: 5}, // it waits to be vouched for
		string(encoded(t, &heartbeat{BootID: 6, Serving: new(bool)})): {run: 6},
	} {
		var h heartbeat
		if err := json.Unmarshal([]byte(text), &h); err != nil {
			t.Fatal(err)
		}
		if got := h.readiness(7); got != want {
			t.Errorf("%s: %+v, want %+v", text, got, want)
		}
	}
}

// connected is a network in which these runs of nodes are connected.
type connected struct {
	peer.Network
	runs map[unkai.NodeID]uint64
}

// IsAlive implements peer.Network.
func (c connected) IsAlive(id unkai.NodeID) bool { return c.runs[id] != 0 }

// BootID implements peer.Network.
func (c connected) BootID(id unkai.NodeID) uint64 { return c.runs[id] }

// A manager that is connected and does not serve leaves the lead to the next one, and so
// does this node itself. Where nobody has said that it serves, the connections tell.
func TestTheLeadIsOfWhoServes(t *testing.T) {
	ready := false
	m := &Membership{cfg: Config{Self: topology.Node{ID: 2}, IsReady: func() bool { return ready }}}
	m.network.Network = connected{runs: map[unkai.NodeID]uint64{1: 11, 3: 13}}
	top := &topology.Topology{Epoch: 5, Managers: []unkai.NodeID{1, 2, 3}}
	leads := func(want unkai.NodeID) {
		t.Helper()
		if got := m.leader(top); got != want {
			t.Errorf("node %v leads, want %v", got, want)
		}
	}
	leads(1) // nobody serves
	m.peers.heartbeat(3, readiness{run: 13, serves: true, epoch: 5}, false, 0)
	leads(3)
	ready = true
	leads(2)
	m.peers.heartbeat(1, (&heartbeat{Epoch: 5, BootID: 11, Serving: new(bool)}).readiness(11), false, 0)
	leads(2) // its store is being opened
	m.peers.heartbeat(1, (&heartbeat{Epoch: 5}).readiness(11), false, 0)
	leads(1) // it is of an earlier build
	ready = false
	m.peers.heartbeat(1, readiness{run: 12, serves: true, epoch: 5}, false, 0)
	leads(3) // another run of it has said so
}

func encoded(t *testing.T, h *heartbeat) []byte {
	t.Helper()
	b, err := json.Marshal(h)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Who was removed is not dialled for ever, and who joins has time to.
func TestStrangersAreForgotten(t *testing.T) {
	m, p := joined(t, 3)
	book := map[string]datadir.Address{"0000000000000002": {Peer: "two", AnnouncedAt: 1}, "0000000000000063": {Peer: "stranger", AnnouncedAt: 1}}
	if err := m.book.Merge(book); err != nil {
		t.Fatal(err)
	}
	since := map[unkai.NodeID]time.Time{}
	for range 2 {
		m.forgetStrangers(m.Topology(), since)
	}
	if p.known[0x63] != "stranger" || len(since) != 1 {
		t.Errorf("%v are known, %v noted: it may be about to join", p.known, since)
	}
	since[0x63] = time.Now().Add(-forgetAfter - time.Second)
	m.forgetStrangers(m.Topology(), since)
	if p.known[0x63] != "" || m.book.PeerAddr(0x63) != "" || p.known[2] != "two" || m.book.PeerAddr(2) != "two" || len(since) > 0 {
		t.Errorf("%v are known, %v noted", p.known, since)
	}
	if err := m.book.Merge(book); err != nil || p.known[0x63] != "stranger" {
		t.Errorf("it tells its address again: %v, %v are known", err, p.known)
	}
}

// So does who is left alone: nobody joins without it.
func TestTheLastMemberForgetsTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, p := joined(t, 1)
		m.cfg.Report, m.cfg.RecordAlive, m.cfg.IsServing = func() Report { return Report{} }, func() error { return nil }, func() bool { return true }
		if err := m.book.Merge(map[string]datadir.Address{"0000000000000063": {Peer: "stranger", AnnouncedAt: 1}}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*forgetAfter)
		defer cancel()
		m.sendHeartbeats(ctx)
		if p.known[0x63] != "" {
			t.Error("it is dialled for ever")
		}
	})
}
