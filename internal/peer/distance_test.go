package peer_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// delayedConn delays each write by a whole round trip.
type delayedConn struct {
	net.Conn
	delay *atomic.Int64
}

func (c delayedConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(c.delay.Load()))
	return c.Conn.Write(b)
}

func dialWithDelay(from *pipeHost, delay *atomic.Int64) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		time.Sleep(time.Duration(delay.Load()))
		c, err := from.dial(ctx, addr)
		return delayedConn{c, delay}, err
	}
}

// The handshake may take longer if the TCP connection did.
func TestHandshakeTimeoutGrowsWithDistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 600 * time.Millisecond
		var delay atomic.Int64
		delay.Store(int64(roundTrip))
		n := newPipeNetwork()
		from := n.addHost("a")
		a := startTransport(t, peer.Config{Listener: from, Self: 1, ClusterID: cluster(7), Dial: dialWithDelay(from, &delay)}, nil)
		startOnHost(t, n.addHost("b"), 2, nil)
		a.SetAddr(2, "b")
		time.Sleep(2*roundTrip + time.Millisecond)
		if !a.IsAlive(2) || a.RoundTrip(2) != roundTrip {
			t.Errorf("after the handshake: alive %v, round trip %v", a.IsAlive(2), a.RoundTrip(2))
		}
	})
}

// A member of a gossiping cluster sends no probes while it is idle. While it serves clients, it also
// measures the nodes that it does not call.
func TestLargeClusterProbesOnlyWhileServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const before, after = 5 * time.Millisecond, 40 * time.Millisecond
		var delay atomic.Int64
		delay.Store(int64(before))
		n := newPipeNetwork()
		from := n.addHost("a")
		a := startTransport(t, peer.Config{Listener: from, Self: 1, ClusterID: cluster(7), Dial: dialWithDelay(from, &delay)}, nil)
		a.KeepConnected([]kv.NodeID{2, 3})
		for id, addr := range map[kv.NodeID]string{2: "b", 3: "c"} {
			startOnHost(t, n.addHost(addr), id, nil).KeepConnected([]kv.NodeID{})
			a.SetAddr(id, addr)
		}
		time.Sleep(2 * time.Second)
		delay.Store(int64(after))
		sent := a.Stats().BytesOut
		time.Sleep(10 * time.Second)
		if extra := a.Stats().BytesOut - sent; extra != 0 || a.RoundTrip(3) != before {
			t.Errorf("while idle: sent %d bytes, round trip %v", extra, a.RoundTrip(3))
		}
		for start := time.Now(); time.Since(start) < 4*time.Second; {
			if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
				t.Fatal(err)
			}
		}
		if got := a.RoundTrip(3); got != after {
			t.Errorf("while serving: round trip %v, want %v", got, after)
		}
	})
}
