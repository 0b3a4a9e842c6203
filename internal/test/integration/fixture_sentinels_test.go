package integration_test

import (
	"fmt"
	"net"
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
