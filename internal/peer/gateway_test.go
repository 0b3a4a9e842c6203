package peer_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// allowGateways lets a node accept n gateway connections. The node echoes operations and reads, and
// never responds to watches.
func allowGateways(n int) func(*peer.Config, *peer.Transport) {
	return func(c *peer.Config, p *peer.Transport) {
		if p == nil {
			c.MaxGateways = n
			return
		}
		p.Handle(peer.MsgOperations, echo)
		p.Handle(peer.MsgReads, echo)
		p.Handle(peer.MsgWatch, handlerFunc(func(*peer.Request) {}))
	}
}

func nodeAt(t *testing.T, at *pipeHost, self kv.NodeID, configure func(*peer.Config, *peer.Transport)) *peer.Transport {
	t.Helper()
	return startTransport(t, peer.Config{Listener: at, Self: self, ClusterID: cluster(7), Dial: at.dial}, configure)
}

func gatewayAt(t *testing.T, at *pipeHost, self kv.NodeID) *peer.Transport {
	t.Helper()
	return startTransport(t, peer.Config{Gateway: true, Self: self, ClusterID: cluster(0), Dial: at.dial}, nil)
}

// An idle gateway connection carries no traffic and stays open. A gateway with a call in flight
// detects a frozen node as quickly as nodes do.
func TestIdleGatewaySendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		at := n.addHost("b")
		b := nodeAt(t, at, 2, allowGateways(1))
		g := gatewayAt(t, n.addHost("g"), 99)
		g.SetAddr(2, "b")
		if _, err := callSync(g, 2, peer.MsgOperations, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		watch := make(callChan, 1)
		g.Call(2, &peer.Call{Kind: peer.MsgWatch, Timeout: time.Hour, Done: watch})
		time.Sleep(time.Second)
		before := [2]peer.Stats{g.Stats(), b.Stats()}
		time.Sleep(10 * time.Minute)
		if after := [2]peer.Stats{g.Stats(), b.Stats()}; after != before || !g.IsAlive(2) || len(b.GatewayAddresses()) != 1 {
			t.Errorf("alive %v, %d gateways, %+v, then %+v", g.IsAlive(2), len(b.GatewayAddresses()), before, after)
		}
		at.freeze()
		start := time.Now()
		if _, err := callSync(g, 2, peer.MsgOperations, "x", time.Minute); !errors.Is(err, peer.ErrConnLost) {
			t.Errorf("a frozen node: %v", err)
		}
		if d := time.Since(start); d > 700*time.Millisecond {
			t.Errorf("the failure was detected after %v", d)
		}
		if c := <-watch; !errors.Is(c.Err, peer.ErrConnLost) {
			t.Errorf("watch on a dead node: got %v, want ErrConnLost", c.Err)
		}
		at.thaw()
		time.Sleep(time.Second)
	})
}

// A slow response is not a failure as long as the node responds to pings.
func TestGatewayWaitsForSlowResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		nodeAt(t, n.addHost("b"), 2, func(c *peer.Config, p *peer.Transport) {
			if p == nil {
				c.MaxGateways = 1
				return
			}
			p.Handle(peer.MsgOperations, handlerFunc(func(req *peer.Request) { time.AfterFunc(20*time.Second, func() { req.Respond(nil) }) }))
		})
		g := gatewayAt(t, n.addHost("g"), 99)
		g.SetAddr(2, "b")
		if _, err := callSync(g, 2, peer.MsgOperations, "x", time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// Gateways may send only operations and reads. They use neither a node's connection slot nor its
// ID.
func TestAGatewayMayRunOperationsOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		b := nodeAt(t, n.addHost("b"), 2, func(c *peer.Config, p *peer.Transport) {
			allowGateways(4)(c, p) // Each gateway also opens a bulk connection
			c.MaxIncoming = 3
		})
		one, two, three := gatewayAt(t, n.addHost("g"), 97), gatewayAt(t, n.addHost("h"), 1), gatewayAt(t, n.addHost("i"), 99)
		for _, g := range []*peer.Transport{one, two} {
			g.SetAddr(2, "b")
			if got, err := callSync(g, 2, peer.MsgOperations, "x", time.Minute); got != "x" || err != nil {
				t.Errorf("%q, %v", got, err)
			}
			if got, err := callSync(g, 2, peer.MsgReads, "x", time.Minute); got != "x" || err != nil {
				t.Errorf("%q, %v", got, err)
			}
			for _, k := range []peer.Kind{peer.MsgReplica, peer.MsgTopology, peer.MsgControl, peer.MsgBucketRPC} {
				var rejected *peer.RemoteError
				if _, err := callSync(g, 2, k, "x", time.Minute); !errors.As(err, &rejected) {
					t.Errorf("kind %d: %v", k, err)
				}
			}
		}
		three.SetAddr(2, "b")
		if _, err := callSync(three, 2, peer.MsgOperations, "x", time.Second); err == nil {
			t.Error("a third gateway was accepted")
		}
		a := startOnHost(t, n.addHost("a"), 1, nil)
		a.SetAddr(2, "b")
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Errorf("a node could not connect: %v", err)
		}
		if n := len(b.GatewayAddresses()); n != 2 {
			t.Errorf("%d gateways", n)
		}
	})
}

// A gateway key does not authenticate a node, and the key of another cluster authenticates nothing.
func TestGatewayKeyAuthenticatesOnlyGateways(t *testing.T) {
	secret := []byte("sixteen bytes, or more")
	_, addr := startOnLoopback(t, 2, func(c *peer.Config, p *peer.Transport) {
		allowGateways(9)(c, p)
		var err error
		if c.TLS, err = peer.SharedKeyTLS(secret); err == nil {
			c.IsGateway, err = peer.NewGatewayKeyVerifier(secret)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	for _, c := range []struct {
		secret  string
		gateway bool
		works   bool
	}{{string(secret), true, true}, {string(secret), false, false}, {"another sixteen bytes", true, false}} {
		text, err := peer.DeriveGatewayKey([]byte(c.secret))
		if err != nil {
			t.Fatal(err)
		}
		cfg := peer.Config{Gateway: c.gateway, Self: 99, ClusterID: cluster(0)}
		if cfg.TLS, err = peer.GatewayTLS([]byte("\xef\xbb\xbf" + text + "\r\n")); err != nil {
			t.Fatal(err)
		}
		if !c.gateway {
			if cfg.Listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
				t.Fatal(err)
			}
		}
		g := startTransport(t, cfg, nil)
		g.SetAddr(2, addr)
		_, err = callSync(g, 2, peer.MsgOperations, "x", time.Minute)
		for deadline := time.Now().Add(time.Minute); c.works && err != nil && time.Now().Before(deadline); { // A busy machine may need several attempts
			time.Sleep(10 * time.Millisecond)
			_, err = callSync(g, 2, peer.MsgOperations, "x", time.Minute)
		}
		if (err == nil) != c.works {
			t.Errorf("%+v: %v", c, err)
		}
	}
	for _, text := range []string{"", string(secret), "unkai-gateway-1 x y", "unkai-gateway-1 AAAA AAAA"} {
		if _, err := peer.GatewayTLS([]byte(text)); err == nil || !strings.Contains(err.Error(), "unkai gateway key") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// forgottenConn drops all data once isForgotten is set, as a firewall does that has lost a connection's state.
type forgottenConn struct {
	net.Conn
	isForgotten atomic.Bool
}

func (c *forgottenConn) Write(b []byte) (int, error) {
	if c.isForgotten.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestGatewayReplacesForgottenConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		nodeAt(t, n.addHost("b"), 2, allowGateways(2))
		host := n.addHost("g")
		var latest atomic.Pointer[forgottenConn]
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := host.dial(ctx, addr)
			if err != nil {
				return nil, err
			}
			latest.Store(&forgottenConn{Conn: conn})
			return latest.Load(), nil
		}
		g := startTransport(t, peer.Config{Gateway: true, Self: 99, ClusterID: cluster(0), Dial: dial}, nil)
		g.SetAddr(2, "b")
		call := func(kind peer.Kind, want error) {
			t.Helper()
			if _, err := callSync(g, 2, kind, "x", time.Second); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		forget := func() {
			time.Sleep(2 * time.Minute) // The failure detector returns to its shortest timeout
			latest.Load().isForgotten.Store(true)
		}
		call(peer.MsgOperations, nil)

		forget()
		call(peer.MsgOperations, peer.ErrConnLost)
		call(peer.MsgOperations, nil) // Waits for the new connection

		forget()
		call(peer.MsgWatch, peer.ErrTimeout) // Like a report
		time.Sleep(time.Second)
		call(peer.MsgOperations, nil)
	})
}

// A node at its limit of gateways closes a new connection after the handshake. Its restart may be the remedy.
func TestProbeOfNodeAtGatewayLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		nodeAt(t, n.addHost("b"), 2, allowGateways(1))
		g := gatewayAt(t, n.addHost("g"), 99)
		g.SetAddr(2, "b")
		if _, err := callSync(g, 2, peer.MsgOperations, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		nodes := []kv.NodeID{2}
		if err := g.ProbeNodes(t.Context(), nodes, 2, time.Minute); err != nil {
			t.Errorf("the node that restarts: %v", err)
		}
		if err := g.ProbeNodes(t.Context(), nodes, 0, time.Minute); err == nil {
			t.Error("a node that remains passes the probe")
		}
	})
}

// Admit decides each request, so its decision also applies to an open connection.
func TestAdmitRejectsRequestsWithoutTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		var isRefused atomic.Bool
		nodeAt(t, n.addHost("b"), 2, func(c *peer.Config, p *peer.Transport) {
			allowGateways(1)(c, p)
			if p != nil {
				return
			}
			c.Admit = func(from kv.NodeID, isGateway bool, _ netip.Addr) error {
				if isRefused.Load() && from == 99 && isGateway {
					return errors.New("stranger")
				}
				return nil
			}
		})
		g := gatewayAt(t, n.addHost("g"), 99)
		g.SetAddr(2, "b")
		for _, want := range []bool{false, true, false} {
			isRefused.Store(want)
			_, err := callSync(g, 2, peer.MsgOperations, "x", time.Second)
			if (err != nil) != want || (want && peer.MayHaveExecuted(err)) {
				t.Errorf("refused %v: got %v", want, err)
			}
		}
	})
}
