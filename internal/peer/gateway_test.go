package peer_test

import (
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// room makes a node one that gateways may ask, which echoes operations and keeps what follows it.
func room(n int) func(*peer.Config, *peer.Transport) {
	return func(c *peer.Config, p *peer.Transport) {
		if p == nil {
			c.MaxGateways = n
			return
		}
		p.Handle(peer.MsgOperations, echo)
		p.Handle(peer.MsgReads, echo)
		p.Handle(peer.MsgWatch, serve(func(*peer.Request) {}))
	}
}

func nodeAt(t *testing.T, at *place, self unkai.NodeID, change func(*peer.Config, *peer.Transport)) *peer.Transport {
	t.Helper()
	return start(t, peer.Config{Listener: at, Self: self, ClusterID: cluster(7), Dial: at.dial}, change)
}

func gatewayAt(t *testing.T, at *place, self unkai.NodeID) *peer.Transport {
	t.Helper()
	return start(t, peer.Config{Gateway: true, Self: self, ClusterID: cluster(0), Dial: at.dial}, nil)
}

// A gateway that asks nothing sends nothing and is sent nothing, and nobody gives it up. One
// that asks notices a frozen node as soon as nodes do, and a slow answer is no death.
func TestAGatewayIsQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		at := n.place("b")
		b := nodeAt(t, at, 2, room(1))
		g := gatewayAt(t, n.place("g"), 99)
		g.SetAddr(2, "b")
		if _, err := ask(g, 2, peer.MsgOperations, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		follows := make(told, 1)
		g.Call(2, &peer.Call{Kind: peer.MsgWatch, Timeout: time.Hour, Done: follows})
		time.Sleep(time.Second)
		before := [2]peer.Stats{g.Stats(), b.Stats()}
		time.Sleep(10 * time.Minute)
		if after := [2]peer.Stats{g.Stats(), b.Stats()}; after != before || !g.IsAlive(2) || b.GatewayCount() != 1 {
			t.Errorf("alive %v, %d gateways, %+v, then %+v", g.IsAlive(2), b.GatewayCount(), before, after)
		}
		at.freeze()
		began := time.Now()
		if _, err := ask(g, 2, peer.MsgOperations, "x", time.Minute); !errors.Is(err, peer.ErrConnLost) {
			t.Errorf("a frozen node: %v", err)
		}
		if d := time.Since(began); d > 700*time.Millisecond {
			t.Errorf("it was noticed after %v", d)
		}
		if c := <-follows; !errors.Is(c.Err, peer.ErrConnLost) {
			t.Errorf("who follows a dead node is told %v", c.Err)
		}
		at.thaw()
		time.Sleep(time.Second)
	})
}

// An answer that takes long is waited for: the node is there, and says so.
func TestAGatewayWaitsForASlowAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		nodeAt(t, n.place("b"), 2, func(c *peer.Config, p *peer.Transport) {
			if p == nil {
				c.MaxGateways = 1
				return
			}
			p.Handle(peer.MsgOperations, serve(func(q *peer.Request) { time.AfterFunc(20*time.Second, func() { q.Respond(nil) }) }))
		})
		g := gatewayAt(t, n.place("g"), 99)
		g.SetAddr(2, "b")
		if _, err := ask(g, 2, peer.MsgOperations, "x", time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// A gateway runs operations and reads, and nothing else; and gateways take no node's place, nor its id.
func TestAGatewayMayRunOperationsOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		b := nodeAt(t, n.place("b"), 2, func(c *peer.Config, p *peer.Transport) {
			room(4)(c, p) // each has one for what is large, too
			c.MaxIncoming = 3
		})
		one, two, three := gatewayAt(t, n.place("g"), 97), gatewayAt(t, n.place("h"), 1), gatewayAt(t, n.place("i"), 99)
		for _, g := range []*peer.Transport{one, two} {
			g.SetAddr(2, "b")
			if got, err := ask(g, 2, peer.MsgOperations, "x", time.Minute); got != "x" || err != nil {
				t.Errorf("%q, %v", got, err)
			}
			if got, err := ask(g, 2, peer.MsgReads, "x", time.Minute); got != "x" || err != nil || !g.SupportsReads(2) {
				t.Errorf("%q, %v", got, err)
			}
			for _, k := range []peer.Kind{peer.MsgReplica, peer.MsgTopology, peer.MsgControl, peer.MsgTransfer, peer.MsgRepair} {
				var refused *peer.RemoteError
				if _, err := ask(g, 2, k, "x", time.Minute); !errors.As(err, &refused) {
					t.Errorf("kind %d: %v", k, err)
				}
			}
		}
		three.SetAddr(2, "b")
		if _, err := ask(three, 2, peer.MsgOperations, "x", time.Second); err == nil {
			t.Error("there was room for a third gateway")
		}
		a := openAt(t, n.place("a"), 1, nil)
		a.SetAddr(2, "b")
		if _, err := ask(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Errorf("a node had no place: %v", err)
		}
		if n := b.GatewayCount(); n != 2 {
			t.Errorf("%d gateways", n)
		}
	})
}

// A credential opens the way of a gateway, and not that of a node; nor does the key of another
// cluster open either.
func TestAGatewayHasACredential(t *testing.T) {
	secret := []byte("sixteen bytes, or more")
	_, addr := open(t, 2, func(c *peer.Config, p *peer.Transport) {
		room(9)(c, p)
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
		g := start(t, cfg, nil)
		g.SetAddr(2, addr)
		_, err = ask(g, 2, peer.MsgOperations, "x", time.Minute)
		for late := time.Now().Add(time.Minute); c.works && err != nil && time.Now().Before(late); { // a busy machine takes long to connect
			time.Sleep(10 * time.Millisecond)
			_, err = ask(g, 2, peer.MsgOperations, "x", time.Minute)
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
