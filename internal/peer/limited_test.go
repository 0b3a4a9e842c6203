package peer_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// A burst of requests is handled with limited concurrency. Requests beyond the queue limit or after
// Close are rejected.
func TestLimitedHandlerLimitsConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, peak atomic.Int64
		slow := peer.NewLimitedHandler(func(_ kv.NodeID, body []byte) ([]byte, error) {
			peak.Store(max(peak.Load(), running.Add(1)))
			defer running.Add(-1)
			time.Sleep(10 * time.Millisecond)
			return body, nil
		})
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		startOnHost(t, n.addHost("b"), 2, map[peer.Kind]peer.Handler{peer.MsgControl: slow})
		a.SetAddr(2, "b")
		send := func(count, size int) (succeeded, rejected int) {
			done := make(callChan, count)
			for range count {
				a.Call(2, &peer.Call{Kind: peer.MsgControl, Body: make([]byte, size), Timeout: time.Minute, Done: done})
			}
			for range count {
				var remoteErr *peer.RemoteError
				switch c := <-done; {
				case c.Err == nil:
					succeeded++
				case errors.As(c.Err, &remoteErr):
					rejected++
				default:
					t.Fatal(c.Err)
				}
			}
			return succeeded, rejected
		}
		if succeeded, _ := send(1000, 1); succeeded != 1000 || peak.Load() != peer.MaxConcurrent {
			t.Errorf("%d of 1000 succeeded, with up to %d concurrent", succeeded, peak.Load())
		}
		if _, rejected := send(200, 100<<10); rejected < 50 {
			t.Errorf("%d of 200 large requests were rejected, want at least 50", rejected)
		}
		slow.Close()
		if succeeded, _ := send(100, 1); succeeded != 0 {
			t.Errorf("%d succeeded after Close", succeeded)
		}
	})
}

// A request must not run after its caller may have given up. For example, a node must not start a
// new incarnation after the cluster has moved on.
func TestLimitedHandlerRejectsStaleRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int64
		slow := peer.NewLimitedHandler(func(kv.NodeID, []byte) ([]byte, error) {
			started.Add(1)
			time.Sleep(6 * time.Second)
			return nil, nil
		})
		defer slow.Close()
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		startOnHost(t, n.addHost("b"), 2, map[peer.Kind]peer.Handler{peer.MsgControl: slow})
		a.SetAddr(2, "b")
		const late = 10
		done := make(callChan, peer.MaxConcurrent+late)
		for range peer.MaxConcurrent + late {
			a.Call(2, &peer.Call{Kind: peer.MsgControl, Timeout: peer.DefaultCallTimeout, Done: done})
		}
		for range peer.MaxConcurrent + late {
			<-done
		}
		time.Sleep(time.Minute)
		if n := started.Load(); n != peer.MaxConcurrent {
			t.Errorf("%d requests started, %d of them after the caller's timeout", n, n-peer.MaxConcurrent)
		}
	})
}
