package integration_test

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/server/sentinel"
	"unkai/internal/test/redistest"
)

func dialRESP(t *testing.T, addr net.Addr) *redistest.Client {
	t.Helper()
	conn, err := dialTCP(t, addr.String())
	if err != nil {
		t.Fatal(err)
	}
	return redistest.New(t, conn)
}

func expectNextReply(t *testing.T, c *redistest.Client, want string) {
	t.Helper()
	if got := c.Receive(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// startSentinels returns a cluster, and the one node of each zone that has a Sentinel port.
func startSentinels(t *testing.T) (*zonedCluster, []*node.Node) {
	return startSentinelsWith(t, numZones)
}

func startSentinelsWith(t *testing.T, sentinels int, options ...func(*node.Config)) (*zonedCluster, []*node.Node) {
	count := 0
	options = append(options, enableRedis, func(cfg *node.Config) {
		if count++; count <= sentinels {
			cfg.Sentinel = sentinel.Settings{Listen: cfg.Listen, Name: "m"}
		}
	})
	c := startZonedClusterAt(t, time.Millisecond, time.Millisecond, time.Millisecond, options...)
	time.Sleep(2 * time.Second)
	return c, c.nodes[:sentinels]
}

// findMaster returns the index of the node that all of the nodes name.
func findMaster(t *testing.T, nodes []*node.Node) int {
	t.Helper()
	var replies []string
	for _, n := range nodes {
		replies = append(replies, dialRESP(t, n.SentinelAddr()).Do("SENTINEL", "get-master-addr-by-name", "m"))
	}
	master := slices.IndexFunc(nodes, func(n *node.Node) bool {
		host, port, _ := net.SplitHostPort(n.RedisAddr().String())
		return replies[0] == fmt.Sprintf("*[ $%q $%q ]", host, port)
	})
	if master < 0 || slices.Min(replies) != slices.Max(replies) {
		t.Fatalf("the sentinels name %q", replies)
	}
	return master
}

func subscribeToSwitches(t *testing.T, n *node.Node) *redistest.Client {
	c := dialRESP(t, n.SentinelAddr())
	c.Want("SUBSCRIBE +switch-master", `*[ $"subscribe" $"+switch-master" :1 ]`)
	return c
}

func formatSwitch(from, to *node.Node) string {
	return strings.ReplaceAll(fmt.Sprintf(`*[ $"message" $"+switch-master" $"m %s %s" ]`, from.RedisAddr(), to.RedisAddr()), ":", " ")
}

func TestSentinelsSwitchBeforeMasterStops(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		_, nodes := startSentinels(t)
		i := findMaster(t, nodes)
		others := slices.Concat(nodes[:i], nodes[i+1:])
		subscribers := []*redistest.Client{subscribeToSwitches(t, nodes[i]), subscribeToSwitches(t, others[0])}
		client := dialRESP(t, nodes[i].RedisAddr())
		client.Want("SET k v", "+OK")
		go stop(t, nodes[i])
		expectNextReply(t, client, "!EOF")
		next := others[findMaster(t, others)]
		for _, s := range subscribers {
			expectNextReply(t, s, formatSwitch(nodes[i], next))
		}
		dialRESP(t, next.RedisAddr()).Want("GET k", `$"v"`)
	})
}

// The always-writable namespace keeps the Redis port of the old master open.
func TestSentinelsLeaveCutOffMaster(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, nodes := startSentinels(t)
		setCartQuorum(t, nodes[0], 1, 1)
		i := findMaster(t, nodes)
		others := slices.Concat(nodes[:i], nodes[i+1:])
		subscriber := subscribeToSwitches(t, others[0])
		stranded := []*redistest.Client{subscribeToSwitches(t, nodes[i]), dialRESP(t, nodes[i].RedisAddr())}
		c.wan.setCut(i, true)
		time.Sleep(1500 * time.Millisecond)
		next := others[findMaster(t, others)]
		if !isRefused(t, nodes[i].SentinelAddr().String()) {
			t.Error("a sentinel without a master accepts clients")
		}
		expectNextReply(t, subscriber, formatSwitch(nodes[i], next))
		for _, client := range stranded {
			expectNextReply(t, client, "!EOF")
		}
		c.wan.setCut(i, false)
		time.Sleep(10 * time.Second)
		if nodes[findMaster(t, nodes)] != next {
			t.Error("the return of the old master caused another switch")
		}
		subscriber.Want("PING", `*[ $"pong" $"" ]`) // Not even briefly
	})
}

func TestCutOffNodeKeepsOnlyAlwaysWritableClients(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, time.Millisecond, time.Millisecond, time.Millisecond, enableRedis)
		n := c.nodes[zoneA]
		setCartQuorum(t, n, 1, 1)
		time.Sleep(2 * time.Second)
		carts := dialRESP(t, n.RedisAddr())
		sessions := dialRESP(t, n.RedisAddr())
		c.wan.setCut(zoneA, true)
		time.Sleep(5 * time.Second)
		expectHTTPStatus(t, n, "", "/readyz", http.StatusOK)
		expectHTTPStatus(t, n, "", "/readyz?strong", http.StatusServiceUnavailable)
		expectHTTPStatus(t, c.nodes[zoneB], "", "/readyz?strong", http.StatusOK)
		sessions.Want("GET session", "-NOTAPPLIED...")
		expectNextReply(t, sessions, "!EOF")
		carts.Want("SET cart:1 v", "+OK")
		c.wan.setCut(zoneA, false)
		time.Sleep(10 * time.Second)
		expectHTTPStatus(t, n, "", "/readyz?strong", http.StatusOK)
	})
}
