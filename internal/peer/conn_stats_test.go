package peer_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// ConnStats counts each node's calls separately and keeps counting across reconnects.
func TestConnStats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		at := n.addHost("b")
		a := startOnHost(t, n.addHost("a"), 1, nil)
		startOnHost(t, at, 2, nil)
		startOnHost(t, n.addHost("c"), 3, nil)
		a.SetAddr(3, "c")
		a.SetAddr(2, "b")
		for _, k := range []peer.Kind{peer.MsgReplica, peer.MsgBucketRPC, peer.MsgReplica} {
			if _, err := callSync(a, 2, k, "x", time.Second); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		statsOf := func(id kv.NodeID) api.Link { return a.ConnStats()[id] }
		if all := a.ConnStats(); len(all) != 2 {
			t.Fatalf("%+v", all)
		}
		b, c := statsOf(2), statsOf(3)
		if !a.IsAlive(2) || b.Calls != 3 || b.Connects != 2 || b.InFlight != 0 || b.Rejected != 0 || b.BytesIn == 0 ||
			b.BytesOut == 0 {
			t.Errorf("%+v", b)
		}
		if !a.IsAlive(3) || c.Calls != 0 || c.Connects != 1 {
			t.Errorf("%+v", c)
		}
		at.freeze()
		done := make(chan error, 1)
		go func() {
			_, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute)
			done <- err
		}()
		synctest.Wait()
		if b = statsOf(2); b.InFlight != 1 || b.Calls != 4 {
			t.Errorf("with a call in flight: %+v", b)
		}
		if err := <-done; !errors.Is(err, peer.ErrConnLost) {
			t.Fatal(err)
		}
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); !errors.Is(err, peer.ErrUnreachable) {
			t.Fatal(err)
		}
		if b = statsOf(2); a.IsAlive(2) || b.InFlight != 0 || b.Calls != 4 || b.Lost != 1 || b.Rejected != 1 {
			t.Errorf("frozen: %+v", b)
		}
		at.thaw()
		time.Sleep(3 * time.Second)
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		if b = statsOf(2); !a.IsAlive(2) || b.Calls != 5 || b.Connects != 3 || b.Lost != 1 {
			t.Errorf("thawed: %+v", b)
		}
		a.SetAddr(2, "")
		if all := a.ConnStats(); len(all) != 1 {
			t.Errorf("after removing a node: %+v", all)
		}
	})
}
