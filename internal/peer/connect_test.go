package peer_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
	"unkai/internal/test/testenv"
)

// logTo makes a Transport log to l.
func logTo(l *logBuffer) func(*peer.Config, *peer.Transport) {
	return func(cfg *peer.Config, _ *peer.Transport) { cfg.Log = slog.New(slog.NewTextHandler(l, nil)) }
}

// testTimeout is generous because CI machines are slow. Only failing tests reach it.
const testTimeout = 2 * time.Minute

// waitFor polls until ok returns true.
func waitFor(t *testing.T, desc string, ok func() bool) {
	t.Helper()
	for timeout := time.After(testTimeout); !ok(); {
		select {
		case <-timeout:
			t.Fatalf("timed out waiting for %s", desc)
		case <-time.After(time.Millisecond):
		}
	}
}

func TestHandshakeChecksClusterAndNodeID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newPipeNetwork()
		var local, remote logBuffer
		a, addrA := network.startNode(t, 1, logTo(&local))
		_, addr := network.startNode(t, 2, func(cfg *peer.Config, p *peer.Transport) {
			logTo(&remote)(cfg, p)
			cfg.ClusterID = cluster(8)
		})
		if _, err := a.Discover(context.Background(), addr); err == nil ||
			!strings.Contains(err.Error(), "cluster ID mismatch: this node belongs to 0000000000000007, the other to 0000000000000008") {
			t.Errorf("Discover of another cluster: %v", err)
		}
		waitFor(t, "a log entry on the listener", func() bool { return remote.has("this node belongs to 0000000000000008") })
		a.SetAddr(2, addr)
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); peer.MayHaveExecuted(err) || a.IsAlive(2) {
			t.Errorf("a call to another cluster ended as %v", err)
		}
		waitFor(t, "a log entry on the dialer", func() bool { return local.has("cluster ID mismatch") })

		// A node without a cluster can connect to any node.
		c, addrC := network.startNode(t, 3, func(cfg *peer.Config, _ *peer.Transport) { cfg.ClusterID = cluster(0) })
		if id, err := c.Discover(context.Background(), addrA); id != 1 || err != nil {
			t.Errorf("a new node: %v, %v", id, err)
		}
		if got, err := callSync(c, 1, peer.MsgReplica, "x", time.Minute); got != "x" || err != nil {
			t.Error(err)
		}

		// The node at the address must have the expected ID.
		a.SetAddr(5, addrC)
		if _, err := callSync(a, 5, peer.MsgReplica, "x", time.Minute); peer.MayHaveExecuted(err) || a.IsAlive(5) {
			t.Errorf("a call to the wrong node ended as %v", err)
		}
		waitFor(t, "a log entry about the wrong node", func() bool { return local.has("unexpected node at this address") })

		// Dial this node itself, then another process with its ID.
		if id, err := a.Discover(context.Background(), addrA); id != 1 || err != nil {
			t.Errorf("Discover of itself: %v, %v", id, err)
		}
		_, duplicate := network.startNode(t, 1, nil)
		if _, err := a.Discover(context.Background(), duplicate); err == nil || !strings.Contains(err.Error(), "the same ID") {
			t.Errorf("Discover of a duplicate ID: %v", err)
		}
	})
}

// The memcached port behaves like this, because it waits for a complete line.
func TestHandshakeTimeoutSuggestsWrongPort(t *testing.T) {
	a, _ := startOnLoopback(t, 1, func(cfg *peer.Config, _ *peer.Transport) {
		cfg.Dial = func(context.Context, string) (net.Conn, error) {
			local, remote := net.Pipe()
			t.Cleanup(func() { _ = remote.Close() })
			return local, nil
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := a.Discover(ctx, "127.0.0.1:11211"); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "not its --peer address") {
		t.Error(err)
	}
}

// Two processes with the same ID cannot both be connected to a third node.
func TestDuplicateNodeIDIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newPipeNetwork()
		var remote logBuffer
		b, addr := network.startNode(t, 2, logTo(&remote))
		first, _ := network.startNode(t, 1, nil)
		second, _ := network.startNode(t, 1, nil)
		first.SetAddr(2, addr)
		if _, err := callSync(first, 2, peer.MsgReplica, "x", time.Minute); err != nil {
			t.Fatal(err)
		}
		second.SetAddr(2, addr)
		if _, err := callSync(second, 2, peer.MsgReplica, "x", time.Minute); peer.MayHaveExecuted(err) {
			t.Errorf("the duplicate was accepted: %v", err)
		}
		waitFor(t, "a log entry", func() bool { return remote.has("the same ID") })
		// After the first closes, the second can connect, as after a restart.
		if err := first.Close(); err != nil {
			t.Error(err)
		}
		waitFor(t, "the second process to connect", func() bool { return second.IsAlive(2) && b.Stats().IncomingConns == 1 })
	})
}

// A connection opened before either side had a cluster is reopened.
func TestJoiningClusterReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newPipeNetwork()
		var localCluster, remoteCluster atomic.Uint64
		a, _ := network.startNode(t, 1, func(cfg *peer.Config, _ *peer.Transport) { cfg.ClusterID = localCluster.Load })
		_, addr := network.startNode(t, 2, func(cfg *peer.Config, _ *peer.Transport) { cfg.ClusterID = remoteCluster.Load })
		a.SetAddr(2, addr)
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); err != nil {
			t.Fatal(err)
		}
		localCluster.Store(7)
		waitFor(t, "a connection as a member", func() bool { return a.IsAlive(2) && a.Stats().Connects == 2 })
		remoteCluster.Store(7) // Both now match the cluster ID in the dialer's hello
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); err != nil {
			t.Fatal(err)
		}
		remoteCluster.Store(8)
		waitFor(t, "the connection to close", func() bool { return !a.IsAlive(2) })
	})
}

// An invalid connection is closed and logged without affecting other connections.
func TestInvalidConnectionsAreRejected(t *testing.T) {
	testenv.SkipIfShort(t)
	var log logBuffer
	_, addr := startOnLoopback(t, 2, func(cfg *peer.Config, p *peer.Transport) {
		logTo(&log)(cfg, p)
		cfg.MaxIncoming = 5
	})
	a, _ := startOnLoopback(t, 1, nil)
	a.SetAddr(2, addr)
	if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); err != nil {
		t.Fatal(err)
	}
	dial := func(input string) net.Conn {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, input); err != nil {
			t.Fatal(err)
		}
		return c
	}
	var good []byte                                               // A valid hello from node 9
	good = append(good, 0xea, 'u', 'n', 'k', 36, 0, 1, 199, 0, 0) // Any current protocol version
	good = binary.LittleEndian.AppendUint64(good, 7)
	good = binary.LittleEndian.AppendUint64(good, 9)
	good = append(good, make([]byte, 16)...)
	future := append([]byte(nil), good...)
	future[6], future[7] = 200, 201
	for input, wantLog := range map[string]string{
		"GET / HTTP/1.1\r\n\r\n":                            "does not speak the Unkai peer protocol",
		"\xeaxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx": "does not speak the Unkai peer protocol",
		"\xeaunk\xff\xff":                                   "does not speak the Unkai peer protocol",
		string(future):                                      ", the other 200 to 201",
		string(good) + "\xff\xff\xff\x7f":                   "invalid frame length",
		string(good) + "\x0a\x00\x00\x00xxxxxxxxxxxxxxxx":   "checksum mismatch",
	} {
		c := dial(input)
		if _, err := io.Copy(io.Discard, c); err != nil && !strings.Contains(err.Error(), "reset") {
			t.Error(err)
		}
		waitFor(t, wantLog, func() bool { return log.has(wantLog) })
		_ = c.Close()
	}
	// Connections that stall in the handshake are limited in number and time out.
	var slow []net.Conn
	waitFor(t, "the connection limit", func() bool {
		slow = append(slow, dial("\xeau"))
		return log.has("too many connections")
	})
	for _, c := range slow {
		if _, err := io.Copy(io.Discard, c); err != nil && !strings.Contains(err.Error(), "reset") {
			t.Error(err)
		}
		_ = c.Close()
	}
	waitFor(t, "the handshake timeout", func() bool { return log.has("deadline exceeded") })
	if got, err := callSync(a, 2, peer.MsgReplica, "x", time.Minute); got != "x" || err != nil || a.Stats().Connects != 1 {
		t.Errorf("a valid connection was affected: %v, %+v", err, a.Stats())
	}
}

// testCA signs certificates for 127.0.0.1.
type testCA struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t *testing.T) *testCA {
	a := &testCA{t: t}
	a.cert, a.key = a.sign(&x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign})
	return a
}

func (a *testCA) sign(c *x509.Certificate) (*x509.Certificate, *ecdsa.PrivateKey) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	c.SerialNumber, c.NotAfter = big.NewInt(1), time.Now().Add(time.Hour)
	parent, signer := a.cert, a.key
	if parent == nil {
		parent, signer = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, signer)
	if err != nil {
		a.t.Fatal(err)
	}
	out, err := x509.ParseCertificate(der)
	if err != nil {
		a.t.Fatal(err)
	}
	return out, key
}

// config configures a node that trusts a and has a certificate from issuer.
func (a *testCA) config(issuer *testCA) func(*peer.Config, *peer.Transport) {
	cert, key := issuer.sign(&x509.Certificate{
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	return func(cfg *peer.Config, _ *peer.Transport) {
		cfg.Log = nil
		cfg.TLS = &tls.Config{
			Certificates: []tls.Certificate{{Certificate: [][]byte{cert.Raw}, PrivateKey: key}},
			RootCAs:      roots, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert,
		}
		cfg.TLSForHost = func(host string) *tls.Config {
			to := cfg.TLS.Clone()
			to.ServerName = host
			return to
		}
	}
}

func TestTLS(t *testing.T) {
	ours, others := newTestCA(t), newTestCA(t)
	a, _ := startOnLoopback(t, 1, ours.config(ours))
	_, addr := startOnLoopback(t, 2, ours.config(ours))
	a.SetAddr(2, addr)
	waitFor(t, "a connection", func() bool { return a.IsAlive(2) }) // A busy machine may need several attempts
	big := strings.Repeat("x", peer.LargeBodyLen+1)
	for _, body := range []string{"x", big} {
		if got, err := callSync(a, 2, peer.MsgReplica, body, time.Minute); got != body || err != nil {
			t.Errorf("%d bytes: %v", len(body), err)
		}
	}
	plain, plainAddr := startOnLoopback(t, 3, nil)
	foreign, foreignAddr := startOnLoopback(t, 4, ours.config(others))
	for name, try := range map[string]struct {
		from *peer.Transport
		addr string
	}{
		"plaintext to TLS":              {plain, addr},
		"TLS to plaintext":              {a, plainAddr},
		"a foreign certificate to ours": {foreign, addr},
		"ours to a foreign certificate": {a, foreignAddr},
	} {
		if id, err := try.from.Discover(context.Background(), try.addr); err == nil {
			t.Errorf("%s: connected to %v", name, id)
		}
	}
}

func TestRepeatedRejectionIsLoggedOnce(t *testing.T) {
	var log logBuffer
	var rejections atomic.Int64
	_, addr := startOnLoopback(t, 2, countRejections(&log, &rejections))
	for i := range int64(20) {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, "GET / HTTP/1.1\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "a rejection", func() bool { return rejections.Load() > i })
		_ = c.Close()
	}
	if n := log.lines(); n != 1 {
		t.Errorf("the log has %d lines", n)
	}
}

// A dialer that gives up has no wrong key, so the warning about rejections would mislead.
func TestAbandonedHandshakeIsNotLogged(t *testing.T) {
	var log logBuffer
	var rejections atomic.Int64
	_, addr := startOnLoopback(t, 2, countRejections(&log, &rejections))
	for i, sent := range []string{"", "\xeau"} {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, sent); err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
		waitFor(t, "the end of the handshake", func() bool { return rejections.Load() > int64(i) })
	}
	if n := log.lines(); n != 0 {
		t.Errorf("the log has %d lines", n)
	}
}

func TestRejectedDuplicateNeverTakesOver(t *testing.T) {
	for _, test := range []struct {
		name           string
		addressOfFirst string // What the first process advertises
		rejectedFor    time.Duration
		mustWithdraw   bool
	}{
		{"briefly", "first", time.Second, false},
		{"until it is reported", "first", 4 * time.Second, true},
		{"like a successor", "nowhere", 20 * time.Second, false},
		{"for longer than a successor", "nowhere", time.Minute, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			network := newPipeNetwork()
			var hasWithdrawn atomic.Bool
			member := nodeAt(t, network.addHost("member"), 2, nil)
			first := nodeAt(t, network.addHost("first"), 1, func(c *peer.Config, _ *peer.Transport) {
				c.Address = test.addressOfFirst
			})
			second := nodeAt(t, network.addHost("second"), 1, func(c *peer.Config, _ *peer.Transport) {
				c.OnWithdraw = func(string) { hasWithdrawn.Store(true) }
			})
			first.SetAddr(2, "member")
			waitFor(t, "the first process to connect", func() bool { return first.IsAlive(2) })
			second.SetAddr(2, "member")
			synctest.Sleep(test.rejectedFor)
			if err := first.Close(); err != nil {
				t.Error(err)
			}
			member.SetAddr(1, "second")
			synctest.Sleep(time.Minute)
			isConnected := second.IsAlive(2) || member.IsAlive(1)
			if isConnected == test.mustWithdraw || hasWithdrawn.Load() != test.mustWithdraw {
				t.Errorf("rejected %s: connected %v, withdrawn %v", test.name, isConnected, hasWithdrawn.Load())
			}
		})
	}
}

// rejectionCounter counts the log entries about rejected connections, at every level.
type rejectionCounter struct {
	slog.Handler
	count *atomic.Int64
}

func (rejectionCounter) Enabled(context.Context, slog.Level) bool { return true }

func (h rejectionCounter) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "rejected a peer connection" {
		defer h.count.Add(1)
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// countRejections is like logTo, and also counts the rejected connections.
func countRejections(log *logBuffer, count *atomic.Int64) func(*peer.Config, *peer.Transport) {
	return func(cfg *peer.Config, transport *peer.Transport) {
		logTo(log)(cfg, transport)
		if transport == nil {
			cfg.Log = slog.New(rejectionCounter{cfg.Log.Handler(), count})
		}
	}
}
