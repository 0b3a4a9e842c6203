package integration_test

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"unkai/internal/test/redistest"
)

func TestSentinelsSwitchBeforeMasterStops(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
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
