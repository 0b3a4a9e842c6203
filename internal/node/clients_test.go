package node_test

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
)

// free is an address at which nobody listens, and nobody else will.
func free(t *testing.T) string {
	t.Helper()
	l, err := listenTCP(t, lasting())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

// visited connects as a client does, as soon as the node lets it.
func visited(t testing.TB, n *node.Node) net.Conn {
	t.Helper()
	for until := time.Now().Add(patience); ; time.Sleep(5 * time.Millisecond) {
		c, err := dialTCP(t, n.ClientAddr().String())
		if err == nil {
			return c
		}
		if !errors.Is(err, syscall.ECONNREFUSED) || time.Now().After(until) {
			t.Fatal(err)
		}
	}
}

// refused reports whether a client finds nobody at an address.
func refused(t *testing.T, address string) bool {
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

// asked waits until a node that starts, or does not serve, answers /readyz with a text.
func asked(t *testing.T, address string, code int, text string) {
	t.Helper()
	for until := time.Now().Add(patience); ; time.Sleep(5 * time.Millisecond) {
		got, said, err := readyz(t, address)
		if err == nil && got == code && strings.Contains(said, text) {
			return
		}
		if time.Now().After(until) {
			t.Fatalf("/readyz: %d %q, %v; want %d %q", got, said, err, code, text)
		}
	}
}

// Clients go on to the next server when nobody is there. So a node that does not serve yet
// looks like that, and keeps its address.
func TestWhoDoesNotServeYetIsNotThere(t *testing.T) {
	t.Parallel()
	cfg, first := config(t, node.StoreMemory), config(t, node.StoreMemory)
	first.Peer = free(t)
	cfg.Listen, cfg.HTTP, cfg.Join = free(t), free(t), []string{first.Peer}
	started, failed := make(chan *node.Node, 1), make(chan error, 1)
	go func() {
		n, err := startNode(t.Context(), t, cfg)
		if err != nil {
			failed <- err
			return
		}
		started <- n
	}()
	asked(t, cfg.HTTP, http.StatusServiceUnavailable, "joining")
	if !refused(t, cfg.Listen) {
		t.Error("it lets clients in")
	}
	if l, err := listenTCP(t, cfg.Listen); err == nil {
		_ = l.Close()
		t.Error("another program could take its address")
	}
	start(t, first)
	select {
	case n := <-started:
		t.Cleanup(func() { stop(t, n) })
		dial(t, n).set("it", "serves") // as soon as it has heard that the first one does
	case err := <-failed:
		t.Fatal(err)
	case <-time.After(patience):
		t.Fatal("it does not serve")
	}
}

func TestAStartThatIsGivenUp(t *testing.T) {
	t.Parallel()
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	cfg := config(t, node.StoreMemory)
	cfg.Listen, cfg.HTTP, cfg.Join = free(t), free(t), []string{free(t)}
	failed := make(chan error, 1)
	go func() {
		_, err := startNode(ctx, t, cfg)
		failed <- err
	}()
	asked(t, cfg.HTTP, http.StatusServiceUnavailable, "joining")
	giveUp()
	select {
	case err := <-failed:
		if !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	case <-time.After(patience):
		t.Fatal("it does not end")
	}
	l, err := listenTCP(t, cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
}

// Who has served, and reaches too few others to go on, is not there for new clients until
// it does. Those that it has keep their connections.
func TestWhoIsLeftAloneIsNotThere(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := member(t, node.StoreDisk, t.TempDir())
	other := member(t, node.StoreDisk, dir, first.PeerAddr())
	settled(t, 2, first, other)
	c := dial(t, first)
	c.fill(0, 10)
	stop(t, other)
	asked(t, first.HTTPAddr().String(), http.StatusServiceUnavailable, "too few nodes are reachable")
	if !refused(t, first.ClientAddr().String()) {
		t.Error("it lets clients in")
	}
	other = member(t, node.StoreDisk, dir, first.PeerAddr())
	asked(t, first.HTTPAddr().String(), http.StatusOK, "ready")
	for _, n := range []*node.Node{first, other} {
		dial(t, n).check(10)
	}
	c.check(10)
}
