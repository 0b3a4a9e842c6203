package integration_test

import (
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// Nodes join a node that already holds data. No data is lost, and every node serves every key.
func TestNodesJoin(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, kind := range []string{node.StoreMemory, node.StoreDisk} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			all := []*node.Node{startMember(t, kind, t.TempDir())}
			dial(t, all[0]).fillKeys(0, 100)
			for i := 1; i < 4; i++ {
				all = append(all, startMember(t, kind, t.TempDir(), all[0].PeerAddr()))
				dial(t, all[i]).fillKeys(100*i, 100*i+100) // While the node joins
				list := awaitSettled(t, i+1, all...)
				if want := []int{0, 0, 1, 1}[i]; list.ToleratedFailures != want {
					t.Errorf("%d nodes tolerate %d failures, want %d", i+1, list.ToleratedFailures, want)
				}
				for _, n := range all {
					dial(t, n).checkKeys(100*i + 100)
				}
			}
			a, b := dial(t, all[0]), dial(t, all[3])
			a.set("n", "0")
			for range 50 {
				a.roundTrip("incr n 1\r\n")
				b.roundTrip("incr n 1\r\n")
			}
			if got := b.get("n"); got != "100" {
				t.Errorf("got %s after 100 increments on two nodes", got)
			}
			if got := b.roundTrip("delete key7\r\n"); got != "DELETED" {
				t.Error(got)
			}
			if got := a.get("key7"); got != "" {
				t.Errorf("deleted by another node: %q", got)
			}
			if got := a.roundTrip("flush_all\r\n"); got != "OK" {
				t.Error(got)
			}
			if got := b.get("key9"); got != "" {
				t.Errorf("flushed by another node: %q", got)
			}
		})
	}
}

// All nodes restart at new addresses. One new address is enough for them to find each other.
func TestAllAddressesChange(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dirs, all := startThreeMembers(t, node.StoreDisk)
	dial(t, all[0]).fillKeys(0, 100)
	for _, n := range all {
		stop(t, n)
	}
	first := startMember(t, node.StoreDisk, dirs[2])
	again := []*node.Node{first, startMember(t, node.StoreDisk, dirs[0], first.PeerAddr()), startMember(t, node.StoreDisk, dirs[1], first.PeerAddr())}
	awaitSettled(t, 3, again...)
	for _, n := range again {
		c := dial(t, n)
		c.checkKeys(100)
		c.set("after", "it")
	}
}

// A node that knows no current address is found by the nodes that have its address in --join, even
// if they found each other much earlier.
func TestAllAddressesChangeAndOneNodeStartsLate(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dirs, all := startThreeMembers(t, node.StoreDisk)
		for _, n := range all {
			stop(t, n)
		}
		late, err := listenTCP(t, stableAddr())
		if err != nil {
			t.Fatal(err)
		}
		addr := late.Addr().String()
		if err := late.Close(); err != nil {
			t.Fatal(err)
		}
		first := startMember(t, node.StoreDisk, dirs[0], addr)
		second := startMember(t, node.StoreDisk, dirs[1], first.PeerAddr(), addr)
		dial(t, second).set("before", "it")
		awaitSettled(t, 3, first, second, startMemberAt(t, addr, topology.MaxFeatureLevel, node.StoreDisk, dirs[2]))
	})
}

// A restarted memory node rejoins as a new incarnation and receives its buckets again. The cluster
// then tolerates the failure of another node.
func TestMemoryNodeRejoinsEmpty(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		dirs, all := startThreeMembers(t, node.StoreMemory)
		dial(t, all[0]).fillKeys(0, 200)
		stop(t, all[1])
		dial(t, all[2]).fillKeys(200, 300)
		back := startMember(t, node.StoreMemory, dirs[1], all[0].PeerAddr())
		list := awaitSettled(t, 3, all[0], back, all[2])
		rejoined := 0
		for _, m := range list.Nodes {
			if m.Incarnation == 2 {
				rejoined++
			}
		}
		if rejoined != 1 {
			t.Errorf("%+v", list.Nodes)
		}
		stop(t, all[2])
		dial(t, back).checkKeys(300)
		dial(t, all[0]).checkKeys(300)
	})
}

// A single memory node keeps its seat across restarts and never reuses a CAS value.
func TestCASValuesStayUniqueAcrossRestarts(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		unique := func() string {
			n := startMember(t, node.StoreMemory, dir)
			line := dial(t, n).roundTrip("ms k 1 c\r\nv\r\n")
			if top := fetchNodes(t, n); top.Nodes[0].Incarnation != 1 {
				t.Errorf("incarnation %d", top.Nodes[0].Incarnation)
			}
			stop(t, n)
			return line
		}
		issued := map[string]bool{}
		for range 3 {
			u := unique()
			if issued[u] {
				t.Errorf("%s was issued twice", u)
			}
			issued[u] = true
		}
	})
}
