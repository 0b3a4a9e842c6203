package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/server/sentinel"
)

// homeNodeTestKeys is the number of keys in one pipeline of writeKeys. Two pipelines form a sample.
const homeNodeTestKeys = 500

// startSentinelTrio returns three nodes with a Sentinel port, starting with the master.
func startSentinelTrio(t *testing.T, options ...func(*node.Config)) []*node.Node {
	nodes := startCluster(t, 3, func(cfg *node.Config) {
		enableRedis(cfg)
		cfg.Sentinel = sentinel.Settings{Listen: cfg.Listen, Name: "m"}
		for _, option := range options {
			option(cfg)
		}
	})
	time.Sleep(2 * time.Second)
	i := findMaster(t, nodes)
	nodes[0], nodes[i] = nodes[i], nodes[0]
	return nodes
}

// writeKeys sends one pipeline of sets to a node's Redis port. Every set must succeed.
func writeKeys(t *testing.T, n *node.Node, prefix string, options ...string) {
	t.Helper()
	var requests [][]string
	for _, key := range numberedKeys(prefix, homeNodeTestKeys) {
		requests = append(requests, append([]string{"SET", key, "v"}, options...))
	}
	replies := dialRESP(t, n.RedisAddr()).Pipeline(requests...)
	if i := slices.IndexFunc(replies, func(reply string) bool { return reply != "+OK" }); i >= 0 {
		t.Errorf("%v: got %s", requests[i], replies[i])
	}
}

// writeFor calls writeKeys on each node, at least twice per second.
func writeFor(t *testing.T, d time.Duration, prefix string, nodes ...*node.Node) {
	t.Helper()
	for start := time.Now(); time.Since(start) < d; time.Sleep(400 * time.Millisecond) {
		for _, n := range nodes {
			writeKeys(t, n, prefix)
		}
	}
}

func expectHomeNode(t *testing.T, want kv.NodeID, nodes ...*node.Node) {
	t.Helper()
	for _, n := range nodes {
		if got := n.Topology().HomeNode; got != want {
			t.Fatalf("node %v has the home node %v, want %v", n.ID(), got, want)
		}
	}
}

// countForwarded returns how many operations a node sends to other coordinators during f.
func countForwarded(n *node.Node, f func()) int64 {
	before := n.Status().Operations.Forwarded
	f()
	return n.Status().Operations.Forwarded - before
}

func TestMasterCoordinatesOnlyWhileItsClientsSendTheWrites(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		nodes := startSentinelTrio(t)
		master := nodes[0]
		writeFor(t, 5*time.Second, "k", nodes...)
		expectHomeNode(t, 0, nodes...)

		writeFor(t, 5*time.Second, "k", master)
		expectHomeNode(t, master.ID(), nodes...)
		if n := countForwarded(master, func() { writeKeys(t, master, "k") }); n != 0 {
			t.Errorf("the home node forwarded %d writes", n)
		}
		if n := countForwarded(nodes[1], func() { writeKeys(t, nodes[1], "k") }); n != homeNodeTestKeys {
			t.Errorf("another node forwarded only %d writes", n)
		}

		writeFor(t, 3*time.Second, "k", nodes...)
		expectHomeNode(t, 0, nodes...)
	})
}

func TestOtherKeysMakeNoHomeNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		nodes := startSentinelTrio(t, func(cfg *node.Config) { cfg.Zone = "a" })
		setCartQuorum(t, nodes[0], 1, 1)
		setNamespace(t, nodes[0], api.NamespaceRequest{Action: "set", Prefix: "a:", Home: new("a")})
		writeFor(t, 5*time.Second, "cart:", nodes[0])
		writeFor(t, 5*time.Second, "a:", nodes[0])
		expectHomeNode(t, 0, nodes...)
		writeFor(t, 5*time.Second, "k", nodes[0])
		expectHomeNode(t, nodes[0].ID(), nodes...)
	})
}

func TestHomeNodeThatIsNotMasterReleases(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, sentinels := startSentinels(t)
		replica := sentinels[(findMaster(t, sentinels)+1)%len(sentinels)]
		withoutPort := c.nodes[len(sentinels)]
		for _, n := range []*node.Node{replica, withoutPort} {
			setHome := func(top *topology.Topology) (topology.Topology, error) { return top.SetHomeNode(n.ID()) }
			if err := n.ChangeTopology(t.Context(), setHome); err != nil {
				t.Fatal(err)
			}
			expectHomeNode(t, n.ID(), n)
			time.Sleep(2 * time.Second)
			expectHomeNode(t, 0, c.nodes...)
		}
	})
}

func TestGatewayWritesEndHomeNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, sentinels := startSentinels(t)
		master := sentinels[findMaster(t, sentinels)]
		writeFor(t, 5*time.Second, "k", master)
		expectHomeNode(t, master.ID(), c.nodes...)
		client := dialAddr(t, c.gateways[0].ClientAddr())
		client.fillKeys(0, 3*homeNodeTestKeys)
		time.Sleep(2 * time.Second)
		expectHomeNode(t, 0, c.nodes...)
	})
}

// If the cluster has always-writable keys, the expiry leaders redirect the strong keys to the home node.
func TestItemsExpireWithHomeNode(t *testing.T) {
	for _, hasEventualKeys := range []bool{false, true} {
		t.Run(fmt.Sprint(hasEventualKeys), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				nodes := startSentinelTrio(t)
				if hasEventualKeys {
					setCartQuorum(t, nodes[0], 1, 1)
				}
				writeFor(t, 5*time.Second, "k", nodes[0])
				writeKeys(t, nodes[0], "k", "EX", "1")
				before := fetchMetric(t, nodes[1], "unkai_store_items")
				time.Sleep(10 * time.Second)
				expectHomeNode(t, nodes[0].ID(), nodes...)
				if after := fetchMetric(t, nodes[1], "unkai_store_items"); after != before-homeNodeTestKeys {
					t.Errorf("%d of %d items have expired", before-after, homeNodeTestKeys)
				}
			})
		})
	}
}

// Writes resume under the old topology, as soon as they do without a home node (TestSentinelsLeaveCutOffMaster).
func TestFailoverFromHomeNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, sentinels := startSentinels(t)
		i := findMaster(t, sentinels)
		old, others := sentinels[i], slices.Concat(sentinels[:i], sentinels[i+1:])
		writeFor(t, 5*time.Second, "k", old)
		expectHomeNode(t, old.ID(), c.nodes...)
		writeKeys(t, old, "acknowledged")

		c.wan.setCut(i, true)
		time.Sleep(1500 * time.Millisecond)
		next := others[findMaster(t, others)]
		start := time.Now()
		writeKeys(t, next, "k")
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("the first writes took %v", took)
		}
		expectHomeNode(t, old.ID(), others...)
		reader := dialRESP(t, next.RedisAddr())
		for _, key := range numberedKeys("acknowledged", homeNodeTestKeys) {
			reader.Want("GET "+key, `$"v"`)
		}

		writeFor(t, 5*time.Second, "k", next)
		expectHomeNode(t, next.ID(), others...)
		c.wan.setCut(i, false)
		writeFor(t, 5*time.Second, "k", next)
		expectHomeNode(t, next.ID(), c.nodes...)
	})
}

// Routers learn of a change at different times. No conditional write may fail or be lost because of that.
func TestChangesOfHomeNodeFailNoWrite(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const increments, keys = 400, 8
		c, _ := startSentinels(t)
		var clients sync.WaitGroup
		for _, n := range c.nodes {
			clients.Go(func() {
				client := dialRESP(t, n.RedisAddr())
				for i := range increments {
					if reply := client.Do("INCR", fmt.Sprint("counter", i%keys)); !strings.HasPrefix(reply, ":") {
						t.Errorf("got %s", reply)
					}
				}
			})
		}
		for _, n := range slices.Concat(c.nodes, c.nodes) {
			setHome := func(top *topology.Topology) (topology.Topology, error) { return top.SetHomeNode(n.ID()) }
			if err := n.ChangeTopology(t.Context(), setHome); err != nil {
				t.Error(err)
			}
			time.Sleep(30 * time.Millisecond)
		}
		clients.Wait()
		want := fmt.Sprintf(`$"%d"`, len(c.nodes)*increments/keys)
		for key := range keys {
			dialRESP(t, c.nodes[0].RedisAddr()).Want(fmt.Sprint("GET counter", key), want)
		}
	})
}
