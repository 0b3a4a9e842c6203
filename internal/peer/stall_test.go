package peer_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// connectToHungNode returns a transport whose peer 2 never completes a replica request.
func connectToHungNode(t *testing.T) *peer.Transport {
	n := newPipeNetwork()
	a := startOnHost(t, n.addHost("a"), 1, nil)
	_, addr := n.startNode(t, 2, func(cfg *peer.Config, p *peer.Transport) {
		if p == nil {
			stalledAt := time.Now().Add(time.Second)
			cfg.IsStalled = func() bool { return time.Now().After(stalledAt) }
			return
		}
		p.Handle(peer.MsgReplica, handlerFunc(func(*peer.Request) {}))
		p.Handle(peer.MsgControl, handlerFunc(func(req *peer.Request) { req.Respond(nil) }))
	})
	a.SetAddr(2, addr)
	synctest.Wait()
	return a
}

// leaveRequestsOpen sends replica requests that node 2 never completes, and waits until the calls have timed out.
func leaveRequestsOpen(a *peer.Transport, count int) {
	done := make(callChan, count)
	for range count {
		a.Call(2, &peer.Call{Kind: peer.MsgReplica, Timeout: 100 * time.Millisecond, Done: done})
	}
	for range count {
		<-done
	}
}

// A slow disk keeps many writes open. A probe that waited behind them would make the link appear slow.
func TestOpenRequestsDelayNoOtherCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, done := connectToHungNode(t), make(callChan, peer.MaxCalls-1)
		for range cap(done) {
			a.Call(2, &peer.Call{Kind: peer.MsgReplica, Body: make([]byte, 100), Timeout: time.Minute, Done: done})
		}
		startedAt := time.Now()
		_, err := callSync(a, 2, peer.MsgControl, "status", time.Minute)
		if waited := time.Since(startedAt); err != nil || waited != 0 {
			t.Errorf("the call returned %v after %v", err, waited)
		}
	})
}

func TestHungNodeServesControlRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := connectToHungNode(t)
		leaveRequestsOpen(a, peer.MaxCalls)
		done := make(callChan, 1000)
		for range cap(done) {
			a.Call(2, &peer.Call{Kind: peer.MsgReplica, Timeout: time.Minute, Done: done})
		}
		if _, err := callSync(a, 2, peer.MsgControl, "status", 2*time.Second); err != nil {
			t.Fatal(err)
		}
		if c := <-done; peer.MayHaveExecuted(c.Err) {
			t.Errorf("an excess request got %v, want a rejection", c.Err)
		}
	})
}

func TestStalledNodeKeepsFewRequestsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, done := connectToHungNode(t), make(callChan, 2000)
		time.Sleep(2 * time.Second) // The node is then stalled
		for range cap(done) {
			a.Call(2, &peer.Call{Kind: peer.MsgReplica, Timeout: time.Minute, Done: done})
		}
		synctest.Wait()
		if open := cap(done) - len(done); open != 1024 {
			t.Errorf("%d requests are open, want 1024", open)
		}
	})
}

func TestOptionalCallsAreBounded(t *testing.T) {
	for size, want := range map[int]int{10: 64, 100 << 10: 3} {
		synctest.Test(t, func(t *testing.T) {
			a, done := connectToHungNode(t), make(callChan, 100)
			for range cap(done) {
				a.Call(2, &peer.Call{Kind: peer.MsgReplica, Body: make([]byte, size), Optional: true, Timeout: time.Minute, Done: done})
				synctest.Wait()
			}
			if got := cap(done) - len(done); got != want {
				t.Errorf("%d calls of %d bytes are in flight, want %d", got, size, want)
			}
		})
	}
}

func TestTimeoutStartsAgainWhileNodeIsBusy(t *testing.T) {
	for busyFor, want := range map[time.Duration]time.Duration{
		0:                       time.Second,
		2500 * time.Millisecond: 3 * time.Second,
		time.Hour:               (1 + nodestate.MaxExtensions) * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			a, done := connectToHungNode(t), make(callChan, 1)
			start := time.Now()
			view := peertest.Peers(2, func(kv.NodeID) nodestate.Peer {
				return nodestate.Peer{Busy: time.Since(start) < busyFor}
			})
			a.Call(2, &peer.Call{Kind: peer.MsgReplica, Timeout: time.Second, Peers: view, Done: done})
			err := (<-done).Err
			if waited := time.Since(start).Round(time.Second); !errors.Is(err, peer.ErrTimeout) || waited != want {
				t.Errorf("busy for %v: got %v after %v, want a timeout after %v", busyFor, err, waited, want)
			}
		})
	}
}
