package node_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// always has the keys that begin with cart: be always writable.
func always(t *testing.T, n *node.Node, r, w int) {
	t.Helper()
	promise(t, n, api.NamespaceRequest{Action: "set", Prefix: "cart:", R: r, W: w})
}

// promise changes a namespace, as soon as it can be: on a busy machine a node may be missed for a
// moment, and replicas may hear late of a delete.
func promise(t *testing.T, n *node.Node, w api.NamespaceRequest) api.NamespaceList {
	t.Helper()
	for until := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		all, err := n.Operator().SetNamespace(t.Context(), w)
		if err == nil {
			return all
		}
		if !errors.Is(err, api.ErrConflict) || time.Now().After(until) {
			t.Fatalf("%+v: %v", w, err)
		}
	}
}

// A node that is left alone takes changes of always writable keys, and when the others are back
// they have them; also one that joins later.
func TestAlwaysWritable(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{node.StoreDisk} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dirs := []string{t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()}
			a := member(t, kind, dirs[0])
			b := member(t, kind, dirs[1], a.PeerAddr())
			c := member(t, kind, dirs[2], a.PeerAddr())
			settled(t, 3, a, b, c)
			always(t, a, 1, 1)
			at := dial(t, a)
			for i := range 200 {
				at.set(fmt.Sprint("cart:", i), "three")
				at.set(fmt.Sprint("stock:", i), "three")
			}
			stop(t, b)
			stop(t, c)
			for i := range 100 {
				at.set(fmt.Sprint("cart:", i), "one")
				if got := at.get(fmt.Sprint("cart:", i)); got != "one" {
					t.Errorf("with one node left cart:%d is %q", i, got)
				}
			}
			if got := at.line("set stock:1 0 0 3\r\none\r\n"); got == "STORED" {
				t.Error("a strong key was written by one of three")
			}
			b = member(t, kind, dirs[1], a.PeerAddr())
			c = member(t, kind, dirs[2], a.PeerAddr())
			d := member(t, kind, dirs[3], a.PeerAddr())
			settled(t, 4, a, b, c, d)
			repaired(t, api.RepairRequest{}, a, b, c, d)
			stop(t, a)
			for _, n := range []*node.Node{b, c, d} {
				at := dial(t, n)
				for i := range 200 {
					want := "three"
					if i < 100 {
						want = "one"
					}
					if got := at.get(fmt.Sprint("cart:", i)); got != want {
						t.Errorf("cart:%d is %q and not %q", i, got, want)
					}
				}
			}
		})
	}
}

// A cluster that begins with R=W=1 has always writable keys, whatever its nodes are told later,
// and strong ones where a namespace is. Its status tells them apart.
func TestAClusterOfAlwaysWritableKeys(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		one := func(c *node.Config) { c.DataDir, c.Store, c.R, c.W = dir, node.StoreDisk, 1, 1 }
		stop(t, built(t, one))
		a := built(t, func(c *node.Config) { c.DataDir, c.Store = dir, node.StoreDisk })
		b := member(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		c := member(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		settled(t, 3, a, b, c)
		promise(t, a, api.NamespaceRequest{Action: "set", Prefix: "stock:", R: 2, W: 2})
		at := dial(t, b)
		at.set("stock:1", "three")
		promise(t, a, api.NamespaceRequest{Action: "set", R: 1, W: 2})
		stop(t, b)
		stop(t, c)
		at = dial(t, a)
		at.set("cart:1", "one")
		if got := at.get("cart:1"); got != "one" {
			t.Errorf("with one node left cart:1 is %q", got)
		}
		if got := at.line("set stock:1 0 0 3\r\none\r\n"); got == "STORED" {
			t.Error("a strong key was written by one of three")
		}
		s, words := told(t, a, func(s *api.Status) bool { return len(s.FaultTolerance.Unreachable) == 2 })
		contains(t, words, "strong keys of 64 of 64 buckets cannot be written", "some strong keys cannot be read or written",
			"keys without a namespace (always writable): available, tolerates 0 node failures; acknowledged writes survive 1 disk failure")
		if q := s.Quorum; q.N != 3 || q.R != 1 || q.W != 2 || len(s.Namespaces) != 2 || s.Namespaces[0].ToleratedFailures != 0 || s.Namespaces[1].ToleratedFailures != -1 {
			t.Errorf("%+v, %+v", q, s.Namespaces)
		}
	})
}
