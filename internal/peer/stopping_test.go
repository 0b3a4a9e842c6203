package peer_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
)

// After MarkStopping, a node sends no new requests, receives the outstanding responses and closes
// its connections, so no call is lost.
func TestMarkStoppingClosesAfterCallsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		delayed := handlerFunc(func(req *peer.Request) { time.AfterFunc(200*time.Millisecond, func() { req.Respond(req.Body) }) })
		b := startOnHost(t, n.addHost("b"), 2, map[peer.Kind]peer.Handler{peer.MsgOperations: delayed, peer.MsgBucketRPC: delayed})
		a.SetAddr(2, "b")
		if _, err := callSync(a, 2, peer.MsgBucketRPC, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		calls := make(callChan, 20)
		for i := range cap(calls) {
			a.Call(2, &peer.Call{Kind: []peer.Kind{peer.MsgOperations, peer.MsgBucketRPC}[i%2], Timeout: time.Minute, Done: calls})
		}
		synctest.Wait()
		a.MarkStopping(2, a.BootID(2)+1) // A different boot ID
		if !a.IsAlive(2) {
			t.Error("MarkStopping with another boot ID took effect")
		}
		a.MarkStopping(2, a.BootID(2))
		if a.IsAlive(2) {
			t.Error("a stopping node counts as alive")
		}
		time.Sleep(20 * time.Millisecond)
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); !errors.Is(err, peer.ErrUnreachable) {
			t.Errorf("call to a stopping node: got %v, want ErrUnreachable", err)
		}
		for range cap(calls) {
			if c := <-calls; c.Err != nil {
				t.Error(c.Err)
			}
		}
		if err := b.Close(); err != nil {
			t.Error(err)
		}
		// The restarted node has a new boot ID.
		startOnHost(t, n.addHost("b"), 2, nil)
		time.Sleep(2 * time.Second)
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil || !a.IsAlive(2) {
			t.Errorf("after the restart: %v", err)
		}
	})
}

// A node that was not notified of the shutdown still gets its responses.
func TestReceivedRequestsGetResponsesDuringShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		b := startOnHost(t, n.addHost("b"), 2, map[peer.Kind]peer.Handler{peer.MsgOperations: handlerFunc(func(req *peer.Request) {
			time.AfterFunc(time.Duration(len(req.Body))*time.Millisecond, func() { req.Respond(req.Body) })
		})})
		a.SetAddr(2, "b")
		calls := make(callChan, 500)
		for i := range cap(calls) {
			a.Call(2, &peer.Call{Kind: peer.MsgOperations, Body: make([]byte, i), Timeout: time.Minute, Done: calls})
		}
		synctest.Wait()
		if err := b.Close(); err != nil {
			t.Error(err)
		}
		for range cap(calls) {
			if c := <-calls; c.Err != nil {
				t.Fatal(c.Err)
			}
		}
	})
}

// A caller that missed the announcement still learns which of its requests were executed.
func TestCloseLeavesNoCallInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a, host := startOnHost(t, n.addHost("a"), 1, nil), n.addHost("b")
		b := startOnHost(t, host, 2, nil)
		a.SetAddr(2, "b")
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		host.freeze()
		closed := make(chan error)
		go func() { closed <- b.Close() }()
		synctest.Wait()
		done := make(callChan, 1)
		a.Call(2, &peer.Call{Kind: peer.MsgReplica, Timeout: time.Minute, Done: done})
		synctest.Wait()
		host.thaw()
		if err := (<-done).Err; !errors.Is(err, peer.ErrUnreachable) {
			t.Errorf("got %v, want ErrUnreachable", err)
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}

func TestInboundConnectionEndsRedialBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		a.SetAddr(2, "b")
		time.Sleep(time.Minute)
		startOnHost(t, n.addHost("b"), 2, nil).SetAddr(1, "a")
		if synctest.Wait(); !a.IsAlive(2) {
			t.Error("the node that has just connected counts as down")
		}
	})
}
