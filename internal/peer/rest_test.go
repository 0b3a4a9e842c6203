package peer_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// Connections that nobody uses are closed, but for those that are to stay. The nodes go on counting
// as alive, and no question fails because its connection was just being closed.
func TestUnusedConnectionsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		var log logbook
		from := n.place("a")
		a := start(t, peer.Config{Listener: from, Self: 1, ClusterID: cluster(7), Dial: from.dial}, book(&log))
		for id, addr := range map[unkai.NodeID]string{2: "b", 3: "c", 4: "d"} {
			openAt(t, n.place(addr), id, nil).KeepConnected([]unkai.NodeID{})
			a.SetAddr(id, addr)
		}
		time.Sleep(time.Minute)
		runs, lines := [5]uint64{}, log.lines()
		for id := range runs {
			runs[id] = a.BootID(unkai.NodeID(id))
		}
		if s := a.Stats(); s.OutgoingConns != 3 || s.Connects != 3 {
			t.Fatalf("before anything was said: %+v", s)
		}
		a.KeepConnected([]unkai.NodeID{2})
		time.Sleep(time.Second)
		if s := a.Stats(); s.OutgoingConns != 1 {
			t.Errorf("%d connections are left", s.OutgoingConns)
		}
		for id, run := range runs {
			if id := unkai.NodeID(id); a.BootID(id) != run || a.IsAlive(id) != (run != 0) {
				t.Errorf("node %d is run %d, and was %d", id, a.BootID(id), run)
			}
		}
		for i := range time.Duration(80) {
			if got, err := ask(a, 3, peer.MsgReplica, "x", time.Second); got != "x" || err != nil || a.BootID(3) != runs[3] {
				t.Fatalf("asked for the %dth time: %q, %v", i, got, err)
			}
			time.Sleep(30*time.Second + i*10*time.Millisecond)
		}
		if s := a.Stats(); s.Connects < 20 {
			t.Errorf("it was closed %d times", s.Connects-3)
		}
		if log.lines() != lines {
			t.Error("the log has something about it")
		}
		a.KeepConnected([]unkai.NodeID{3, 4})
		time.Sleep(time.Minute)
		if s := a.Stats(); s.OutgoingConns != 2 {
			t.Errorf("%d connections are there when others are to stay", s.OutgoingConns)
		}
		before := a.Stats().BytesOut
		time.Sleep(15 * time.Second)
		if sent := a.Stats().BytesOut - before; sent > 100 {
			t.Errorf("%d bytes were sent to ask who is there, which others tell", sent)
		}
		a.KeepConnected(nil)
		time.Sleep(time.Minute)
		if s := a.Stats(); s.OutgoingConns != 3 {
			t.Errorf("%d connections are there when all are to stay again", s.OutgoingConns)
		}
	})
}

// Whether a node is there to which no connection is needed this one hears from others, until it
// finds out by itself.
func TestOthersSayWhoIsThere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		from := n.place("a")
		a := openAt(t, from, 1, nil)
		b := openAt(t, n.place("b"), 2, nil)
		a.KeepConnected([]unkai.NodeID{})
		a.SetAddr(2, "b")
		time.Sleep(time.Second)
		if a.IsAlive(2) || from.dials.Load() != 0 {
			t.Error("a node is known that nobody has met")
		}
		a.SetPresumedBootID(2, b.BootID(2))
		if !a.IsAlive(2) || a.BootID(2) != b.BootID(2) {
			t.Error("it does not count as alive though others see it")
		}
		if _, err := ask(a, 2, peer.MsgTransfer, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		if !a.IsAlive(2) {
			t.Error("nobody has told that it died")
		}
		if _, err := ask(a, 2, peer.MsgReplica, "x", time.Second); !errors.Is(err, peer.ErrUnreachable) || a.IsAlive(2) {
			t.Errorf("asked, though dead: %v, alive %v", err, a.IsAlive(2))
		}
		time.Sleep(10 * time.Second)
		a.SetPresumedBootID(2, b.BootID(2)) // which is no news
		if a.IsAlive(2) {
			t.Error("others know better than who has tried")
		}
		a.SetPresumedBootID(2, 0)
		synctest.Wait()
		dials := from.dials.Load()
		time.Sleep(time.Minute)
		if more := from.dials.Load() - dials; more > 0 {
			t.Errorf("a dead node was dialled %d times", more)
		}
		b = openAt(t, n.place("b"), 2, nil)
		a.SetPresumedBootID(2, b.BootID(2))
		if !a.IsAlive(2) || a.BootID(2) != b.BootID(2) {
			t.Error("its next run does not count as alive")
		}
		if _, err := ask(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Error(err)
		}
	})
}

// A node that others have found dead does not count as alive again because nobody used the connection
// to it, which may still seem to be there.
func TestTheDeadDoNotReturnWhenTheirConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		at := n.place("b")
		a, b := openAt(t, n.place("a"), 1, nil), openAt(t, at, 2, nil)
		a.KeepConnected([]unkai.NodeID{})
		b.KeepConnected([]unkai.NodeID{})
		a.SetAddr(2, "b")
		a.SetPresumedBootID(2, b.BootID(2))
		if _, err := ask(a, 2, peer.MsgTransfer, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(25 * time.Second) // it was asked a while ago whether it is there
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
			t.Error("it goes on, and does not count as alive")
		}
	})
}
