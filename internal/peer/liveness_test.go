package peer_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/test/testenv"
)

// A frozen node is detected within a second, with or without calls. A node that is only idle stays
// alive.
func TestFrozenNodeIsDetected(t *testing.T) {
	for _, calling := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			n := newPipeNetwork()
			at := n.addHost("b")
			a := startOnHost(t, n.addHost("a"), 1, nil)
			startOnHost(t, at, 2, nil)
			a.SetAddr(2, "b")
			if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Minute)
			if s := a.Stats(); !a.IsAlive(2) || s.Connects != 1 {
				t.Fatalf("after idling: alive %v, %+v", a.IsAlive(2), s)
			}
			if _, err := callSync(a, 2, peer.MsgBucketRPC, "x", time.Second); err != nil {
				t.Fatal(err)
			}
			at.freeze()
			startedAt := time.Now()
			if calling {
				_, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute)
				if !errors.Is(err, peer.ErrConnLost) || !peer.MayHaveExecuted(err) {
					t.Errorf("a call to a frozen node ended as %v", err)
				}
			} else {
				time.Sleep(700 * time.Millisecond)
			}
			if d := time.Since(startedAt); d < 350*time.Millisecond || d > 700*time.Millisecond || a.IsAlive(2) {
				t.Errorf("after %v: alive %v", d, a.IsAlive(2))
			}
			// Calls now fail immediately.
			startedAt = time.Now()
			if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); !errors.Is(err, peer.ErrUnreachable) || time.Since(startedAt) != 0 {
				t.Errorf("a call to a dead node ended as %v after %v", err, time.Since(startedAt))
			}
			at.thaw()
			time.Sleep(3 * time.Second)
			for _, k := range []peer.Kind{peer.MsgReplica, peer.MsgBucketRPC} {
				if _, err := callSync(a, 2, k, "x", time.Second); err != nil || !a.IsAlive(2) {
					t.Errorf("a thawed node: %v", err)
				}
			}
		})
	}
}

// A pause similar to recent ones loses no call. After a period without pauses, the same pause times
// out, but only once. A flapping node produces only a few log lines.
func TestTimeoutAdaptsToSlowNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		at, from := n.addHost("b"), n.addHost("a")
		var log logBuffer
		a := startTransport(t, peer.Config{Listener: from, Self: 1, ClusterID: cluster(7), Dial: from.dial}, logTo(&log))
		b := startOnHost(t, at, 2, nil)
		a.SetAddr(2, "b")
		b.SetAddr(1, "a")
		pauseFor := func(d time.Duration) error {
			at.freeze()
			settled := time.After(d + 2*time.Second)
			time.AfterFunc(d, at.thaw)
			_, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute)
			<-settled
			return err
		}
		time.Sleep(time.Minute)
		// Each side learns only from pauses during which it pinged, so repeat each pause.
		for _, ms := range []time.Duration{300, 400, 600, 800, 1200, 1700} {
			for i := range time.Duration(6) {
				if err := pauseFor(ms * time.Millisecond); err != nil {
					t.Errorf("%d ms late: %v", ms, err)
				}
				time.Sleep(i * 37 * time.Millisecond) // Vary the phase
			}
		}
		if s := a.Stats(); s.Connects != 1 || b.Stats().Connects != 1 {
			t.Errorf("connected %d and %d times", s.Connects, b.Stats().Connects)
		}
		time.Sleep(time.Minute)
		if pauseFor(1200*time.Millisecond) == nil {
			t.Error("an unusually long pause did not time out")
		}
		if err := pauseFor(1200 * time.Millisecond); err != nil {
			t.Errorf("the timeout did not adapt after a false positive: %v", err)
		}
		before := log.lines()
		for range 40 {
			if pauseFor(2500*time.Millisecond) == nil {
				t.Error("a pause above the maximum timeout was tolerated")
			}
		}
		if n := log.lines() - before; n > 3 {
			t.Errorf("%d log lines for 40 outages, want at most one for each of the three minutes", n)
		}
	})
}

// Redials back off, but a node that starts is found within about a second. A new address is tried
// immediately.
func TestReconnecting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		var log logBuffer
		from := n.addHost("a")
		a := startTransport(t, peer.Config{Listener: from, Self: 1, ClusterID: cluster(7), Dial: from.dial}, logTo(&log))
		a.SetAddr(2, "b")
		// The first call waits only for the first dial.
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); !errors.Is(err, peer.ErrUnreachable) {
			t.Errorf("call to an absent node: got %v, want ErrUnreachable", err)
		}
		time.Sleep(time.Minute)
		if n := from.dials.Load(); n < 30 || n > 130 {
			t.Errorf("%d attempts in a minute", n)
		}
		if n := log.lines(); n != 1 {
			t.Errorf("%d lines were logged about it", n)
		}
		startOnHost(t, n.addHost("b"), 2, nil)
		time.Sleep(1600 * time.Millisecond)
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); err != nil || !a.IsAlive(2) {
			t.Errorf("after the node started: %v", err)
		}
		a.SetAddr(3, "nowhere")
		time.Sleep(time.Minute)
		startOnHost(t, n.addHost("c"), 3, nil)
		a.SetAddr(3, "c")
		synctest.Wait()
		if !a.IsAlive(3) {
			t.Error("a new address was not tried immediately")
		}
	})
}

// Unread requests do not accumulate without limit, and backpressure is not mistaken for a failure.
func TestBackPressure(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	synctest.Test(t, func(t *testing.T) {
		// The receiver admits as many requests as the caller may send, so some calls must time out first.
		const maxCalls, abandoned = peer.MaxCalls, peer.MaxCalls - 1024
		pending := make(chan *peer.Request, maxCalls)
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		var ignored atomic.Int64
		startOnHost(t, n.addHost("b"), 2, map[peer.Kind]peer.Handler{
			peer.MsgOperations: handlerFunc(func(req *peer.Request) { pending <- req }),
			peer.MsgBucketRPC:  handlerFunc(func(req *peer.Request) { pending <- req }),
			peer.MsgReplica:    handlerFunc(func(*peer.Request) { ignored.Add(1) }),
		})
		a.SetAddr(2, "b")
		leaveRequestsOpen(a, abandoned)
		done := make(callChan, maxCalls+1)
		for range maxCalls + 1 {
			a.Call(2, &peer.Call{Kind: peer.MsgOperations, Body: make([]byte, 100), Timeout: time.Minute, Done: done})
		}
		if c := <-done; !errors.Is(c.Err, peer.ErrBusy) || peer.MayHaveExecuted(c.Err) {
			t.Fatalf("call above the limit: got %v, want ErrBusy", c.Err)
		}
		time.Sleep(10*time.Second + 3*time.Millisecond) // Between two ticks
		isAtLimit := len(pending) == maxCalls-abandoned && ignored.Load() == abandoned
		if !isAtLimit || !a.IsAlive(2) || a.Stats().Connects != 1 {
			t.Fatalf("%d requests are open, alive %v, %+v", len(pending), a.IsAlive(2), a.Stats())
		}
		startedAt := time.Now()
		req := <-pending
		req.Respond(req.Body) // One response is sent although the other requests are pending
		if c := <-done; c.Err != nil || time.Since(startedAt) != 0 {
			t.Errorf("first response: %v after %v", c.Err, time.Since(startedAt))
		}
		go func() {
			for range maxCalls - 1 {
				req := <-pending
				req.Respond(req.Body)
			}
		}()
		for range maxCalls - 1 {
			if c := <-done; c.Err != nil || len(c.Reply) != 100 {
				t.Fatal(c.Err)
			}
		}
		if d := time.Since(startedAt); d != 0 {
			t.Errorf("responses were delayed by %v", d)
		}
		// Bytes are limited too. The receiver admits up to 65 MiB and holds one more request that
		// it has read. The sender has one being written and one queued.
		bulk := make(callChan, 8)
		for range 8 {
			a.Call(2, &peer.Call{Kind: peer.MsgBucketRPC, Body: make([]byte, 20<<20), Timeout: time.Minute, Done: bulk})
			synctest.Wait()
		}
		if len(pending) != 3 || len(bulk) != 2 {
			t.Errorf("%d large calls are open, %d were rejected", len(pending), len(bulk))
		}
		for range 6 {
			req := <-pending
			req.Respond(nil)
		}
		busy := 0
		for range 8 {
			if c := <-bulk; errors.Is(c.Err, peer.ErrBusy) {
				busy++
			} else if c.Err != nil {
				t.Error(c.Err)
			}
		}
		if busy != 2 {
			t.Errorf("%d of 8 large calls were rejected, want 2", busy)
		}
	})
}

func TestCallTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pending []*peer.Request
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		startOnHost(t, n.addHost("b"), 2, map[peer.Kind]peer.Handler{
			peer.MsgOperations: handlerFunc(func(req *peer.Request) { pending = append(pending, req) }),
		})
		a.SetAddr(2, "b")
		done := make(callChan, 1)
		c := &peer.Call{Kind: peer.MsgOperations, Body: []byte("old"), Done: done}
		for _, timeout := range []time.Duration{300 * time.Millisecond, 5 * time.Second, 40 * time.Millisecond} {
			startedAt := time.Now()
			c.Timeout = timeout
			a.Call(2, c)
			<-done
			if d := time.Since(startedAt); !errors.Is(c.Err, peer.ErrTimeout) || d < timeout || d > timeout+10*time.Millisecond {
				t.Errorf("%v: %v after %v", timeout, c.Err, d)
			}
		}
		// Late responses must not complete the reused Call.
		c.Body, c.Timeout = []byte("new"), time.Minute
		a.Call(2, c)
		synctest.Wait()
		for _, req := range pending {
			req.Respond(req.Body)
		}
		if <-done; string(c.Reply) != "new" || c.Err != nil {
			t.Errorf("%q, %v", c.Reply, c.Err)
		}
		if s := a.Stats(); s.Timeouts != 3 {
			t.Errorf("counted %+v", s)
		}
	})
}

func TestUnsentCallFailsAsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		at := n.addHost("b")
		a := startOnHost(t, n.addHost("a"), 1, nil)
		startOnHost(t, at, 2, nil)
		a.SetAddr(2, "b")
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		at.freeze()
		done := make(callChan, 3)
		calls := make([]peer.Call, 3)
		for i := range calls { // One read by the pipe, one in the writer, one still queued
			calls[i] = peer.Call{Kind: peer.MsgReplica, Timeout: time.Minute, Done: done}
			a.Call(2, &calls[i])
			synctest.Wait()
		}
		for range calls {
			<-done
		}
		for i, want := range []error{peer.ErrConnLost, peer.ErrConnLost, peer.ErrUnreachable} {
			if !errors.Is(calls[i].Err, want) {
				t.Errorf("call %d ended as %v", i, calls[i].Err)
			}
		}
		at.thaw()
	})
}

// The bulk connection closes when idle and reopens on the next call.
func TestBulkConnectionOpensOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startOnHost(t, n.addHost("a"), 1, nil)
		startOnHost(t, n.addHost("b"), 2, nil)
		a.SetAddr(2, "b")
		for i := range int64(2) {
			if _, err := callSync(a, 2, peer.MsgBucketRPC, "x", time.Second); err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // The small connection may still be dialing
			if s := a.Stats(); s.OutgoingConns != 2 || s.Connects != 2+i {
				t.Errorf("with bulk: %+v", s)
			}
			time.Sleep(time.Minute)
			if s := a.Stats(); s.OutgoingConns != 1 {
				t.Errorf("a minute later: %+v", s)
			}
		}
	})
}

// A watcher that reads IsAlive only when it is notified never has an outdated result.
func TestLivenessChangesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		at := n.addHost("b")
		a := startOnHost(t, n.addHost("a"), 1, nil)
		b := startOnHost(t, at, 2, nil)
		var seemsAlive atomic.Bool
		a.WatchLiveness(func() { seemsAlive.Store(a.IsAlive(2)) })
		for _, step := range []struct {
			name    string
			do      func()
			isAlive bool
		}{
			{"connect", func() { a.SetAddr(2, "b") }, true},
			{"freeze", at.freeze, false},
			{"thaw", at.thaw, true},
			{"announce a stop", func() { a.MarkStopping(2, b.BootID(2)) }, false},
			{"cancel the stop", func() { a.MarkStopping(2, 0) }, true},
			{"close as idle", func() { a.SetPresumedBootID(2, b.BootID(2)); a.KeepConnected([]kv.NodeID{}) }, true},
			{"declare dead", func() { a.SetPresumedBootID(2, 0) }, false},
			{"declare alive", func() { a.SetPresumedBootID(2, b.BootID(2)) }, true},
			{"remove", func() { a.SetAddr(2, "") }, false},
		} {
			step.do()
			time.Sleep(10 * time.Minute)
			if a.IsAlive(2) != step.isAlive || seemsAlive.Load() != step.isAlive {
				t.Errorf("%s: alive %t, last seen alive %t", step.name, a.IsAlive(2), seemsAlive.Load())
			}
		}
	})
}
