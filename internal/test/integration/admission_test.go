package integration_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/test/redistest"
)

// freeAddr returns an address that is unused and will stay unused.
func freeAddr(t *testing.T) string {
	t.Helper()
	l, err := listenTCP(t, stableAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

// connectClient connects to the memcached port, and retries while the node refuses connections.
func connectClient(t testing.TB, n *node.Node) net.Conn {
	t.Helper()
	for until := time.Now().Add(testTimeout); ; time.Sleep(5 * time.Millisecond) {
		c, err := dialTCP(t, n.ClientAddr().String())
		if err == nil {
			return c
		}
		if !errors.Is(err, syscall.ECONNREFUSED) || time.Now().After(until) {
			t.Fatal(err)
		}
	}
}

// isRefused reports whether a connection to address is refused.
func isRefused(t *testing.T, address string) bool {
	t.Helper()
	c, err := dialTCP(t, address)
	if err == nil {
		_ = c.Close()
		return false
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatal(err)
	}
	return true
}

// awaitReadyz waits until /readyz returns code and a body that contains text.
func awaitReadyz(t *testing.T, address string, code int, text string) {
	t.Helper()
	for until := time.Now().Add(testTimeout); ; time.Sleep(5 * time.Millisecond) {
		got, body, err := readyz(t, address)
		if err == nil && got == code && strings.Contains(body, text) {
			return
		}
		if time.Now().After(until) {
			t.Fatalf("/readyz: %d %q, %v; want %d %q", got, body, err, code, text)
		}
	}
}

// A starting node refuses connections so that clients fail over, but it keeps its address bound.
func TestStartingNodeRefusesClients(t *testing.T) {
	t.Parallel()
	cfg, first := testConfig(t, node.StoreMemory), testConfig(t, node.StoreMemory)
	first.Peer = freeAddr(t)
	cfg.Listen, cfg.HTTP, cfg.Join = freeAddr(t), freeAddr(t), []string{first.Peer}
	started, failed := make(chan *node.Node, 1), make(chan error, 1)
	go func() {
		n, err := startNode(t.Context(), t, cfg)
		if err != nil {
			failed <- err
			return
		}
		started <- n
	}()
	awaitReadyz(t, cfg.HTTP, http.StatusServiceUnavailable, "joining")
	if !isRefused(t, cfg.Listen) {
		t.Error("the node accepts clients")
	}
	if l, err := listenTCP(t, cfg.Listen); err == nil {
		_ = l.Close()
		t.Error("another program could take its address")
	}
	start(t, first)
	select {
	case n := <-started:
		t.Cleanup(func() { stop(t, n) })
		dial(t, n).set("it", "serves") // Succeeds once n learns that the first node serves
	case err := <-failed:
		t.Fatal(err)
	case <-time.After(testTimeout):
		t.Fatal("the node did not start")
	}
}

func TestCanceledStartReleasesAddress(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cfg := testConfig(t, node.StoreMemory)
	cfg.Listen, cfg.HTTP, cfg.Join = freeAddr(t), freeAddr(t), []string{freeAddr(t)}
	failed := make(chan error, 1)
	go func() {
		_, err := startNode(ctx, t, cfg)
		failed <- err
	}()
	awaitReadyz(t, cfg.HTTP, http.StatusServiceUnavailable, "joining")
	cancel()
	select {
	case err := <-failed:
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	case <-time.After(testTimeout):
		t.Fatal("Start did not return")
	}
	l, err := listenTCP(t, cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
}

// A node that reaches too few peers refuses new clients until they return. It closes the existing
// connections, so that pools move.
func TestIsolatedNodeRefusesNewClients(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := startMember(t, node.StoreDisk, t.TempDir())
	other := startMember(t, node.StoreDisk, dir, first.PeerAddr())
	awaitSettled(t, 2, first, other)
	idle := redistest.New(t, connectClient(t, first))
	dial(t, first).fillKeys(0, 10)
	stop(t, other)
	awaitReadyz(t, first.HTTPAddr().String(), http.StatusServiceUnavailable, "too few nodes are reachable")
	if !isRefused(t, first.ClientAddr().String()) {
		t.Error("the node accepts clients")
	}
	if reply := idle.Receive(); reply != "!EOF" {
		t.Errorf("an idle connection got %q, want EOF", reply)
	}
	other = startMember(t, node.StoreDisk, dir, first.PeerAddr())
	awaitReadyz(t, first.HTTPAddr().String(), http.StatusOK, "ready")
	for _, n := range []*node.Node{first, other} {
		dial(t, n).checkKeys(10)
	}
}
