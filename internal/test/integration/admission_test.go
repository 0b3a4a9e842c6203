package integration_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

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
	testenv.SkipIfShort(t)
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
