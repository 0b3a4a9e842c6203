package peer_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// Idle connections close unless KeepConnected lists them. The nodes still count as alive, and no
// call fails because it races with the close.
func TestUnusedConnectionsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		var log logBuffer
		from := n.addHost("a")
		a := startTransport(t, peer.Config{Listener: from, Self: 1, ClusterID: cluster(7), Dial: from.dial}, logTo(&log))
		for id, addr := range map[kv.NodeID]string{2: "b", 3: "c", 4: "d"} {
			startOnHost(t, n.addHost(addr), id, nil).KeepConnected([]kv.NodeID{})
			a.SetAddr(id, addr)
		}
		time.Sleep(time.Minute)
		bootIDs, lines := [5]uint64{}, log.lines()
		for id := range bootIDs {
			bootIDs[id] = a.BootID(kv.NodeID(id))
		}
		if s := a.Stats(); s.OutgoingConns != 3 || s.Connects != 3 {
			t.Fatalf("before KeepConnected: %+v", s)
		}
		a.KeepConnected([]kv.NodeID{2})
		time.Sleep(time.Second)
		if s := a.Stats(); s.OutgoingConns != 1 {
			t.Errorf("%d connections are left", s.OutgoingConns)
		}
		for id, bootID := range bootIDs {
			if id := kv.NodeID(id); a.BootID(id) != bootID || a.IsAlive(id) != (bootID != 0) {
				t.Errorf("node %d: got boot ID %d, want %d", id, a.BootID(id), bootID)
			}
		}
		for i := range time.Duration(80) {
			if got, err := callSync(a, 3, peer.MsgReplica, "x", time.Second); got != "x" || err != nil || a.BootID(3) != bootIDs[3] {
				t.Fatalf("call %d: %q, %v", i, got, err)
			}
			time.Sleep(30*time.Second + i*10*time.Millisecond)
		}
		if s := a.Stats(); s.Connects < 20 {
			t.Errorf("it was closed %d times", s.Connects-3)
		}
		if log.lines() != lines {
			t.Error("idle closes were logged")
		}
		a.KeepConnected([]kv.NodeID{3, 4})
		time.Sleep(time.Minute)
		if s := a.Stats(); s.OutgoingConns != 2 {
			t.Errorf("got %d connections after changing the kept nodes, want 2", s.OutgoingConns)
		}
		before := a.Stats().BytesOut
		time.Sleep(15 * time.Second)
		if sent := a.Stats().BytesOut - before; sent > 100 {
			t.Errorf("%d bytes of pings were sent although gossip detects failures", sent)
		}
		a.KeepConnected(nil)
		time.Sleep(time.Minute)
		if s := a.Stats(); s.OutgoingConns != 3 {
			t.Errorf("got %d connections after keeping all nodes, want 3", s.OutgoingConns)
		}
	})
}

type callbackFunc func()

func (f callbackFunc) CallDone(*peer.Call) { f() }

// Without a connection, reports from other nodes determine liveness until this node dials.
func TestPresumedBootIDDeterminesLiveness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		from := n.addHost("a")
		a := startOnHost(t, from, 1, nil)
		b := startOnHost(t, n.addHost("b"), 2, nil)
		a.KeepConnected([]kv.NodeID{})
		a.SetAddr(2, "b")
		time.Sleep(time.Second)
		if a.IsAlive(2) || from.dials.Load() != 0 {
			t.Error("a node without a report is alive or was dialed")
		}
		a.SetPresumedBootID(2, b.BootID(2))
		if !a.IsAlive(2) || a.BootID(2) != b.BootID(2) {
			t.Error("a node reported alive counts as dead")
		}
		if _, err := callSync(a, 2, peer.MsgBucketRPC, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		if !a.IsAlive(2) {
			t.Error("the node counts as dead without a report or a dial")
		}
		alive := make(chan bool, 1)
		call := &peer.Call{Kind: peer.MsgReplica, Timeout: time.Second, Done: callbackFunc(func() { alive <- a.IsAlive(2) })}
		a.Call(2, call)
		if wasAlive := <-alive; wasAlive || !errors.Is(call.Err, peer.ErrUnreachable) {
			t.Errorf("call to a dead node: %v, alive %v", call.Err, wasAlive)
		}
		time.Sleep(10 * time.Second)
		a.SetPresumedBootID(2, b.BootID(2)) // Unchanged, so ignored
		if a.IsAlive(2) {
			t.Error("a repeated report overrode a failed dial")
		}
		a.SetPresumedBootID(2, 0)
		synctest.Wait()
		dials := from.dials.Load()
		time.Sleep(time.Minute)
		if more := from.dials.Load() - dials; more > 0 {
			t.Errorf("a dead node was dialled %d times", more)
		}
		b = startOnHost(t, n.addHost("b"), 2, nil)
		a.SetPresumedBootID(2, b.BootID(2))
		if !a.IsAlive(2) || a.BootID(2) != b.BootID(2) {
			t.Error("the restarted node counts as dead")
		}
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Error(err)
		}
	})
}

// A node that others reported dead must stay dead when its apparently healthy connection is closed
// as idle.
func TestIdleCloseDoesNotReviveDeadNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		at := n.addHost("b")
		a, b := startOnHost(t, n.addHost("a"), 1, nil), startOnHost(t, at, 2, nil)
		a.KeepConnected([]kv.NodeID{})
		b.KeepConnected([]kv.NodeID{})
		a.SetAddr(2, "b")
		a.SetPresumedBootID(2, b.BootID(2))
		if _, err := callSync(a, 2, peer.MsgBucketRPC, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(25 * time.Second) // The last ping was a while ago
		at.freeze()
		time.Sleep(4 * time.Second)
		a.SetPresumedBootID(2, 0)
		time.Sleep(10 * time.Second)
		if s := a.Stats(); s.OutgoingConns > 0 || a.IsAlive(2) {
			t.Errorf("%d connections are left, and it counts as alive: %v", s.OutgoingConns, a.IsAlive(2))
		}
		at.thaw()
		a.SetPresumedBootID(2, b.BootID(2))
		if !a.IsAlive(2) {
			t.Error("the resumed node counts as dead")
		}
	})
}
