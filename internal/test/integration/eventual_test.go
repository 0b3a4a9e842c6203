package integration_test

import (
	"fmt"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// An isolated node accepts writes to always-writable keys. They reach the other nodes when those
// return, and also a node that joins later.
func TestIsolatedWritesReachAllReplicas(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, kind := range []string{node.StoreDisk} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dirs := []string{t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()}
			a := startMember(t, kind, dirs[0])
			b := startMember(t, kind, dirs[1], a.PeerAddr())
			c := startMember(t, kind, dirs[2], a.PeerAddr())
			awaitSettled(t, 3, a, b, c)
			setCartQuorum(t, a, 1, 1)
			conn := dial(t, a)
			for i := range 200 {
				conn.set(fmt.Sprint("cart:", i), "three")
				conn.set(fmt.Sprint("stock:", i), "three")
			}
			stop(t, b)
			stop(t, c)
			for i := range 100 {
				conn.set(fmt.Sprint("cart:", i), "one")
				if got := conn.get(fmt.Sprint("cart:", i)); got != "one" {
					t.Errorf("with one node left cart:%d is %q", i, got)
				}
			}
			if got := conn.roundTrip("set stock:1 0 0 3\r\none\r\n"); got == "STORED" {
				t.Error("a strong key was written with one of three nodes up")
			}
			b = startMember(t, kind, dirs[1], a.PeerAddr())
			c = startMember(t, kind, dirs[2], a.PeerAddr())
			d := startMember(t, kind, dirs[3], a.PeerAddr())
			awaitSettled(t, 4, a, b, c, d)
			runRepair(t, api.RepairRequest{}, a, b, c, d)
			stop(t, a)
			for _, n := range []*node.Node{b, c, d} {
				conn := dial(t, n)
				for i := range 200 {
					want := "three"
					if i < 100 {
						want = "one"
					}
					if got := conn.get(fmt.Sprint("cart:", i)); got != want {
						t.Errorf("cart:%d: got %q, want %q", i, got, want)
					}
				}
			}
		})
	}
}

// A cluster bootstrapped with R=W=1 keeps always-writable keys after a restart with other settings.
// A namespace can hold strong keys, and the status reports the two modes separately.
func TestAlwaysWritableByDefault(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		dir := t.TempDir()
		one := func(c *node.Config) { c.DataDir, c.Store, c.R, c.W = dir, node.StoreDisk, 1, 1 }
		stop(t, startWith(t, one))
		a := startWith(t, func(c *node.Config) { c.DataDir, c.Store = dir, node.StoreDisk })
		b := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		c := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		awaitSettled(t, 3, a, b, c)
		setNamespace(t, a, api.NamespaceRequest{Action: "set", Prefix: "stock:", R: 2, W: 2})
		conn := dial(t, b)
		conn.set("stock:1", "three")
		setNamespace(t, a, api.NamespaceRequest{Action: "set", R: 1, W: 2})
		stop(t, b)
		stop(t, c)
		conn = dial(t, a)
		conn.set("cart:1", "one")
		if got := conn.get("cart:1"); got != "one" {
			t.Errorf("with one node left cart:1 is %q", got)
		}
		if got := conn.roundTrip("set stock:1 0 0 3\r\none\r\n"); got == "STORED" {
			t.Error("a strong key was written with one of three nodes up")
		}
		s, summary := awaitStatus(t, a, func(s *api.Status) bool { return len(s.FaultTolerance.Unreachable) == 2 })
		checkContains(t, summary, "strong keys of 64 of 64 buckets cannot be read or written", "some strong keys cannot be read or written",
			"keys without a namespace (always writable): available, tolerates 0 node failures; acknowledged writes survive 1 disk failure")
		if q := s.Quorum; q.N != 3 || q.R != 1 || q.W != 2 || len(s.Namespaces) != 2 || s.Namespaces[0].ToleratedFailures != 0 || s.Namespaces[1].ToleratedFailures != -1 {
			t.Errorf("%+v, %+v", q, s.Namespaces)
		}
	})
}
