package integration_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/gateway"
	"unkai/internal/health/finding"
	"unkai/internal/node"
	"unkai/internal/security/certs"
	"unkai/internal/store"
	"unkai/internal/test/certtest"
)

const year = 365 * 24 * time.Hour

// faultyCluster is three nodes with TLS between them. The faults affect the last node.
type faultyCluster struct {
	t       *testing.T
	ca      *certtest.CA
	configs []node.Config
	nodes   []*node.Node

	mu           sync.Mutex
	blockedAddr  string                // The last node cannot connect to it
	conns        map[string][]net.Conn // Of the last node, by address
	hintStoreErr error
}

const faultyNode = 2

func startFaultyCluster(t *testing.T) *faultyCluster {
	c := &faultyCluster{t: t, ca: certtest.NewCA(t), conns: map[string][]net.Conn{}}
	envOf(t).client = &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(_ context.Context, _, address string) (net.Conn, error) { return c.dialTLS(address) },
	}}
	for i := range 3 {
		cfg := testConfig(t, node.StoreDisk)
		cfg.Buckets = 16
		cfg.TLS.Files = certs.Files{Cert: filepath.Join(t.TempDir(), "node.pem"), CA: filepath.Join(t.TempDir(), "ca.crt")}
		c.ca.WriteRoot(cfg.TLS.CA, year)
		c.ca.WriteLeaf(cfg.TLS.Cert, "unkai-node", year)
		if i > 0 {
			cfg.Join = []string{c.nodes[0].PeerAddr()}
		}
		c.nodes = append(c.nodes, c.startNode(cfg, i == faultyNode))
		cfg.Peer = c.nodes[i].PeerAddr()
		c.configs = append(c.configs, cfg)
	}
	awaitSettled(t, 3, c.nodes...)
	return c
}

func (c *faultyCluster) startNode(cfg node.Config, isFaulty bool) *node.Node {
	c.t.Helper()
	if !isFaulty {
		return start(c.t, cfg)
	}
	env := envOf(c.t)
	var err error
	if cfg.Engine, err = env.openStore(cfg.DataDir, cfg.Buckets); err != nil {
		c.t.Fatal(err)
	}
	cfg.Bind, cfg.Dial = env.network.Listen, c.dialUnlessBlocked
	cfg.OpenHints = func() (store.Engine, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.hintStoreErr != nil {
			return nil, c.hintStoreErr
		}
		return env.openStore(cfg.DataDir+"/hints", cfg.Buckets)
	}
	n, err := node.Start(c.t.Context(), cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { stop(c.t, n) })
	return n
}

// dialTLS connects as a client that accepts any certificate, because some of them expire.
func (c *faultyCluster) dialTLS(address string) (net.Conn, error) {
	conn, err := dialTCP(c.t, address)
	if err != nil {
		return nil, err
	}
	secured := tls.Client(conn, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // An in-memory network
	return secured, secured.Handshake()                                // A later handshake would wait under a lock, which stops virtual time
}

func (c *faultyCluster) dialClient(n *node.Node) *client {
	c.t.Helper()
	var conn net.Conn
	pollUntil(c.t, "the node accepts clients", func() bool {
		var err error
		conn, err = c.dialTLS(n.ClientAddr().String())
		return err == nil
	})
	c.t.Cleanup(func() { _ = conn.Close() })
	return &client{c.t, conn, bufio.NewReader(conn)}
}

func (c *faultyCluster) dialUnlessBlocked(ctx context.Context, address string) (net.Conn, error) {
	conn, err := envOf(c.t).network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if address == c.blockedAddr {
		return nil, errors.Join(syscall.EHOSTUNREACH, conn.Close())
	}
	c.conns[address] = append(c.conns[address], conn)
	return conn, nil
}

// cutLink keeps the faulty node from reaching node i.
func (c *faultyCluster) cutLink(i int) (heal func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blockedAddr = c.nodes[i].PeerAddr()
	for _, conn := range c.conns[c.blockedAddr] {
		_ = conn.Close() // Most are closed already
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.blockedAddr = ""
	}
}

// blockFiles keeps the faulty node from replacing files, because a directory has their temporary name.
func (c *faultyCluster) blockFiles(names ...string) (heal func()) {
	forEachPath := func(f func(string) error) {
		for _, name := range names {
			if err := f(filepath.Join(c.configs[faultyNode].DataDir, name+".new")); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	synctest.Wait() // The node has no temporary file now, and stays blocked until this goroutine blocks
	forEachPath(func(path string) error { return os.Mkdir(path, 0o700) })
	return func() { forEachPath(os.Remove) }
}

func (c *faultyCluster) flushAll() {
	if err := c.nodes[0].Flush(0); err != nil {
		c.t.Fatal(err)
	}
}

// checkRequests fails the test if a write or read through one of the nodes fails.
func (c *faultyCluster) checkRequests(nodes ...*node.Node) {
	c.t.Helper()
	for _, n := range nodes {
		conn := c.dialClient(n)
		conn.fillKeys(0, 50)
		conn.checkKeys(50)
	}
}

// restartIfSafe stops node 1 if the first node's status allows it. Requests must then succeed.
func (c *faultyCluster) restartIfSafe() (wasSafe bool) {
	c.t.Helper()
	if !fetchStatus(c.t, c.nodes[0]).FaultTolerance.RestartSafe {
		return false
	}
	stop(c.t, c.nodes[1])
	c.checkRequests(c.nodes[0], c.nodes[faultyNode])
	c.flushAll()
	c.nodes[1] = c.startNode(c.configs[1], false)
	return true
}

type nodeFault struct {
	name   string
	inject func(c *faultyCluster) (heal func())
	want   api.Impairment // Reason is a part of the reason
}

var nodeFaults = []nodeFault{
	{"the topology cannot be saved", func(c *faultyCluster) func() {
		heal := c.blockFiles("topology")
		c.flushAll()
		if c.restartIfSafe() {
			c.t.Error("a restart is safe right after the flush")
		}
		return heal
	}, api.Impairment{Task: "topology", Effect: api.EffectDown, Reason: "topology.new: is a directory"}},

	{"no vote can be saved", func(c *faultyCluster) func() {
		heal := c.blockFiles("decree")
		c.flushAll()
		return heal
	}, api.Impairment{Task: "votes", Effect: api.EffectAtRisk, Reason: "is a directory"}},

	{"no address can be saved", func(c *faultyCluster) func() {
		return c.blockFiles("book")
	}, api.Impairment{Task: "data_directory", Effect: api.EffectAtRisk, Reason: "is a directory"}},

	{"no ballot can be reserved", func(c *faultyCluster) func() {
		heal := c.blockFiles("ballots")
		c.checkRequests(c.nodes...) // A new node has no reservation yet
		return heal
	}, api.Impairment{Task: "ballots", Effect: api.EffectAtRisk, Reason: "is a directory"}},

	{"the node's files are deleted", func(c *faultyCluster) func() {
		path, saved := filepath.Join(c.configs[faultyNode].DataDir, "node"), filepath.Join(c.t.TempDir(), "node")
		rename := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				c.t.Fatal(err)
			}
		}
		rename(path, saved)
		return func() { rename(saved, path) }
	}, api.Impairment{Task: "files", Effect: api.EffectAtRisk, Reason: "a restart would lose its data"}},

	{"the CA expires", func(c *faultyCluster) func() {
		c.ca.WriteRoot(c.configs[faultyNode].TLS.CA, 10*time.Second)
		return func() { c.ca.WriteRoot(c.configs[faultyNode].TLS.CA, year) }
	}, api.Impairment{Task: "certificate", Effect: api.EffectAtRisk, Reason: "the CA certificate CN=test-ca expired on"}},

	{"the certificate expires", func(c *faultyCluster) func() {
		c.ca.WriteLeaf(c.configs[faultyNode].TLS.Cert, "unkai-node", 10*time.Second)
		return func() { c.ca.WriteLeaf(c.configs[faultyNode].TLS.Cert, "unkai-node", year) }
	}, api.Impairment{Task: "certificate", Effect: api.EffectAtRisk, Reason: "the certificate expired on"}},

	{"the certificate file is missing", func(c *faultyCluster) func() {
		removeFile(c.t, c.configs[faultyNode].TLS.Cert)
		return func() { c.ca.WriteLeaf(c.configs[faultyNode].TLS.Cert, "unkai-node", year) }
	}, api.Impairment{Task: "certificate", Effect: api.EffectAtRisk, Reason: "no such file"}},

	{"the peer port accepts no new connection", func(c *faultyCluster) func() {
		network := envOf(c.t).network
		network.mu.Lock()
		l := network.listeners[netip.MustParseAddrPort(c.nodes[faultyNode].PeerAddr())]
		network.mu.Unlock()
		l.setPaused(true)
		return func() { l.setPaused(false) }
	}, api.Impairment{Task: "connections", Effect: api.EffectAtRisk, Reason: "it accepts no new connection"}},

	{"a third node is unreachable", func(c *faultyCluster) func() {
		return c.cutLink(1)
	}, api.Impairment{Task: "peers", Effect: api.EffectAtRisk, Reason: "it cannot reach node"}},

	{"the reporting node is unreachable", func(c *faultyCluster) func() {
		return c.cutLink(0)
	}, api.Impairment{Task: "peers", Effect: api.EffectAtRisk, Reason: "it cannot reach node"}},

	{"a copy of the data directory runs", func(c *faultyCluster) func() {
		cfg := c.configs[faultyNode]
		cfg.DataDir, cfg.Peer = c.t.TempDir(), "127.0.0.1:4711"
		synctest.Wait() // Keeps the node from renaming a file during the copy
		if err := os.CopyFS(cfg.DataDir, os.DirFS(c.configs[faultyNode].DataDir)); err != nil {
			c.t.Fatal(err)
		}
		duplicate := start(c.t, cfg)
		checkContains(c.t, fetchStatus(c.t, duplicate).State, cfg.Peer, c.nodes[faultyNode].PeerAddr())
		return func() { stop(c.t, duplicate) }
	}, api.Impairment{Task: "identity", Effect: api.EffectAtRisk, Reason: "the one at 127.0.0.1:4711 is rejected"}},

	{"the hint store does not open", func(c *faultyCluster) func() {
		setError := func(err error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.hintStoreErr = err
		}
		setCartQuorum(c.t, c.nodes[0], 1, 1)
		stop(c.t, c.nodes[faultyNode])
		setError(syscall.EACCES)
		c.nodes[faultyNode] = c.startNode(c.configs[faultyNode], true)
		return func() { setError(nil) }
	}, api.Impairment{Task: "hint_store", Effect: api.EffectDegraded, Reason: "permission denied"}},
}

// Each fault of one node reaches the status and the metrics of another. Whenever that status calls a
// restart safe, stopping a node fails no request.
func TestRestartSafeUnderEachFault(t *testing.T) {
	t.Parallel()
	for _, fault := range nodeFaults {
		t.Run(fault.name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) { testNodeFault(t, fault) })
		})
	}
}

func testNodeFault(t *testing.T, fault nodeFault) {
	c := startFaultyCluster(t)
	observer, want := c.nodes[0], fault.want
	want.Node = c.nodes[faultyNode].ID().String()
	heal := fault.inject(c)
	s, summary := awaitStatus(t, observer, func(s *api.Status) bool {
		return slices.ContainsFunc(s.FaultTolerance.Impaired, func(i api.Impairment) bool { return i.Node == want.Node && i.Task == want.Task })
	})
	checkContains(t, summary, finding.Label(finding.FromImpairment(want))+": node "+want.Node, want.Reason)
	checkContains(t, fetchBody(t, observer, "/metrics"), fmt.Sprintf("unkai_node_impaired{effect=%q,peer=%q,task=%q} 1", want.Effect, want.Node, want.Task))
	isHarmless := want.Effect == api.EffectDegraded
	if ft := s.FaultTolerance; s.Healthy || ft.Unavailable > 0 || (ft.ToleratedFailures() == 1) != isHarmless {
		t.Errorf("the fault tolerance is:\n%s", summary)
	}
	if isSafe := c.restartIfSafe(); isSafe != isHarmless {
		t.Errorf("restart_safe is %v", isSafe)
	}
	c.checkRequests(observer)

	heal()
	pollUntil(t, "a restart is safe", c.restartIfSafe)
	awaitStatus(t, observer, func(s *api.Status) bool { return s.Healthy })
}

// A node that has missed a flush serves no flushed key, and sends its clients to other nodes.
func TestNodeThatCannotSaveTheTopologyStopsServing(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startFaultyCluster(t)
		faulty := c.nodes[faultyNode]
		setCartQuorum(t, c.nodes[0], 1, 1)
		awaitSettled(t, 3, c.nodes...)
		conn := c.dialClient(faulty)
		conn.set("cart:1", "flushed")
		heal := c.blockFiles("topology", "decree", "book", "ballots")
		c.flushAll()
		checkContains(t, conn.roundTrip("touch cart:1 0\r\n"), "not applied", "cannot follow the topology")
		if body := fetchBody(t, faulty, "/v1/keys/cart:1"); body == "flushed" {
			t.Error("the node returns a flushed value")
		}
		checkContains(t, fetchBody(t, faulty, "/readyz"), "not ready", "cannot follow the topology")
		checkContains(t, fetchBody(t, faulty, "/metrics"), "unkai_ready 0", `task="topology"} 1`)
		for _, n := range c.nodes[:faultyNode] {
			other := c.dialClient(n)
			for i := range 50 {
				other.set(fmt.Sprint("cart:new", i), "v")
			}
		}
		c.checkRequests(c.nodes[:faultyNode]...)
		pollUntil(t, "the node refuses clients", func() bool {
			refused, err := dialTCP(t, faulty.ClientAddr().String())
			return err != nil || refused.Close() != nil
		})

		heal()
		pollUntil(t, "the node is ready", faulty.IsReady)
		if got := c.dialClient(faulty).get("cart:1"); got != "" {
			t.Errorf("the flushed key is %q", got)
		}
	})
}

func TestChangedPeerKeyMakesRestartUnsafe(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "peer.key")
		writeKey := func(letter string) {
			if err := os.WriteFile(path, []byte(strings.Repeat(letter, 44)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		writeKey("a")
		all := startCluster(t, 3, func(c *node.Config) { c.PeerKeyFile = path })
		writeKey("b")
		_, summary := awaitStatus(t, all[0], func(s *api.Status) bool { return !s.FaultTolerance.RestartSafe })
		checkContains(t, summary, "the peer key in "+path+" has changed")
		writeKey("a")
		awaitStatus(t, all[0], func(s *api.Status) bool { return s.FaultTolerance.RestartSafe })
	})
}

func TestChangedZoneAndWeightAreReported(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		cfg := testConfig(t, node.StoreDisk)
		stop(t, start(t, cfg))
		var log syncBuffer
		cfg.Zone, cfg.Weight, cfg.Log = "rack7", 3, slog.New(slog.NewTextHandler(&log, nil))
		n := start(t, cfg)
		commands := []string{fmt.Sprintf("unkai rezone %v rack7", n.ID()), fmt.Sprintf("unkai weigh %v 3", n.ID())}
		checkContains(t, log.String(), commands...)
		checkContains(t, strings.Join(fetchStatus(t, n).Warnings, "\n"), commands...)
	})
}

// A gateway and a node that cannot connect say why, and not only that they are waiting.
func TestFailedHandshakesReachTheStatus(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startFaultyCluster(t)
		network := envOf(t).network
		cfg := gateway.DefaultConfig()
		cfg.Join, cfg.Listen, cfg.HTTP = []string{c.nodes[0].PeerAddr()}, "127.0.0.1:0", "127.0.0.1:4711"
		cfg.Bind, cfg.Dial, cfg.Log = network.Listen, network.Dial, slog.New(slog.DiscardHandler)
		cfg.TLS.Files = certs.Files{Cert: filepath.Join(t.TempDir(), "gateway.pem"), CA: c.configs[0].TLS.CA}
		cfg.TLS.PlaintextPorts = nil
		c.ca.WriteLeaf(cfg.TLS.Cert, "gateway.unkai-node", year)
		ctx, cancel := context.WithCancel(t.Context())
		var starting sync.WaitGroup
		starting.Go(func() {
			if _, err := gateway.Start(ctx, cfg); err == nil {
				t.Error("the gateway has started")
			}
		})
		awaitReadyz(t, cfg.HTTP, 503, "the remote certificate is for unkai-node, not for 127.0.0.1")
		cancel()
		starting.Wait()

		stop(t, c.nodes[1])
		c.ca.WriteRoot(c.configs[1].TLS.CA, -time.Minute)
		restarted := c.startNode(c.configs[1], false)
		awaitReadyz(t, restarted.HTTPAddr().String(), 503, "the certificate of the CA CN=test-ca expired on")
	})
}
