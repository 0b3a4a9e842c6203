package integration_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

const (
	// sameZone bounds a request that does not leave its zone: a client, a forward and a response.
	sameZone = 5 * time.Millisecond
	// routingSettled covers the transition after a change of routing, and a repair pass.
	routingSettled = 6 * time.Second
)

// clientsIn connects to both nodes and to the gateway of a zone.
func (c *zonedCluster) clientsIn(t *testing.T, zone int) []*client {
	t.Helper()
	return []*client{dialAddr(t, c.nodes[zone].ClientAddr()), dialAddr(t, c.nodes[zone+numZones].ClientAddr()), dialAddr(t, c.gateways[zone].ClientAddr())}
}

// checkTakesAtMost fails the test if request takes longer than limit in virtual time.
func checkTakesAtMost(t *testing.T, limit time.Duration, what string, request func()) {
	t.Helper()
	start := time.Now()
	if request(); time.Since(start) > limit {
		t.Fatalf("%s took %v, want at most %v", what, time.Since(start), limit)
	}
}

// checkReadsOwnWrites has each client in turn write keys that the next client reads.
func checkReadsOwnWrites(t *testing.T, clients []*client, prefix string, setLimit, getLimit time.Duration) {
	t.Helper()
	for i := range 12 * len(clients) {
		key, value := fmt.Sprint(prefix, i/len(clients)), fmt.Sprint(i)
		checkTakesAtMost(t, setLimit, "set "+key, func() { clients[i%len(clients)].set(key, value) })
		checkTakesAtMost(t, getLimit, "get "+key, func() {
			if got := clients[(i+1)%len(clients)].get(key); got != value {
				t.Fatalf("%s is %q after a set of %q", key, got, value)
			}
		})
	}
}

func locateCoordinator(t *testing.T, n *node.Node, key string) string {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/locate?key=" + key)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var location api.Location
	if err := json.NewDecoder(resp.Body).Decode(&location); err != nil {
		t.Fatal(err)
	}
	return location.Coordinator
}

func TestHomeZoneWritesInOneRoundTrip(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedCluster(t)
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Home: new("b")})
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1})
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "c:", Home: new("c")})
		time.Sleep(routingSettled)
		inB, inC := c.clientsIn(t, zoneB), c.clientsIn(t, zoneC)
		const fromB, fromC = 20*time.Millisecond + sameZone, 60*time.Millisecond + sameZone
		checkReadsOwnWrites(t, inB, "k", fromB, fromB)
		checkReadsOwnWrites(t, inC, "c:", fromC, fromC)
		checkReadsOwnWrites(t, inB, "cart:", sameZone, sameZone)
		for i := range 12 {
			key := fmt.Sprint("k", i)
			checkTakesAtMost(t, fromB, "incr "+key, func() { inB[i%len(inB)].roundTrip("incr " + key + " 1\r\n") })
			if id := locateCoordinator(t, c.nodes[zoneA], key); id != c.nodes[zoneB].ID().String() && id != c.nodes[zoneB+numZones].ID().String() {
				t.Errorf("the coordinator of %s is not in zone b", key)
			}
		}

		// Without the home zone, a strong write needs a forward, a prepare and an accept at most.
		c.wan.setCut(zoneB, true)
		others := slices.Concat(c.clientsIn(t, zoneA), inC)
		for i := range 12 * len(others) { // A gateway detects a failure only while it has requests
			others[i%len(others)].get(fmt.Sprint("cart:", i/len(others)))
		}
		time.Sleep(routingSettled)
		checkReadsOwnWrites(t, others, "k", 3*fromC, fromC)
		checkReadsOwnWrites(t, others, "cart:", fromC, fromC)
		c.wan.setCut(zoneB, false)
		time.Sleep(2 * routingSettled)
		checkReadsOwnWrites(t, inB, "cart:", sameZone, sameZone)
		checkReadsOwnWrites(t, inB, "new", fromB, fromB)
	})
}

func TestLocalNamespaceStaysInItsZone(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedCluster(t)
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "w1:", R: 1, W: 1, Local: new(true)})
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "w2:", R: 1, W: 2, Local: new(true)})
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "r2:", R: 2, W: 1, Local: new(true)})
		time.Sleep(2 * time.Second)
		var zones [numZones][]*client
		for zone := range zones {
			zones[zone] = c.clientsIn(t, zone)
		}
		// A quorum above the zone's one replica waits for the nearest other zone only.
		const fromA = 20*time.Millisecond + sameZone
		checkReadsOwnWrites(t, zones[zoneA], "w2:", fromA, sameZone)
		checkReadsOwnWrites(t, zones[zoneA], "r2:", fromA, fromA)

		zones[zoneA][0].set("w1:count", "0")
		time.Sleep(time.Second)
		increments := 0
		for _, cut := range []bool{false, true, false} {
			c.wan.setCut(zoneB, cut)
			for range 4 { // Before and after the nodes notice the change
				for zone, clients := range zones {
					checkReadsOwnWrites(t, clients, "w1:"+zoneName(zone), sameZone, sameZone)
					checkTakesAtMost(t, sameZone, "incr", func() { clients[increments%len(clients)].roundTrip("incr w1:count 1\r\n") })
					checkTakesAtMost(t, sameZone, "stale cas", func() { clients[0].roundTrip("cas w1:count 0 0 1 7\r\n0\r\n") })
					increments++
				}
			}
		}
		// The zones converge after a redial with random backoff, and then handoff or repair.
		for zone, clients := range zones {
			pollUntil(t, "all writes in zone "+zoneName(zone), func() bool {
				return clients[0].get("w1:count") == fmt.Sprint(increments) && clients[2].get("w1:b11") == "35"
			})
		}
		time.Sleep(routingSettled) // Later repair passes must not count an increment twice
		for zone, clients := range zones {
			if count, last := clients[0].get("w1:count"), clients[2].get("w1:b11"); count != fmt.Sprint(increments) || last != "35" {
				t.Errorf("zone %s: count %q after %d increments; zone b's last write is %q", zoneName(zone), count, increments, last)
			}
		}
	})
}

// Reads of always-writable keys do not wait until a silent zone is detected.
func TestSilentZoneDoesNotDelayEventualReads(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedCluster(t)
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1})
		var keys []string
		for i := range 12 {
			keys = append(keys, fmt.Sprint("cart:", i))
			dialAddr(t, c.nodes[0].ClientAddr()).set(keys[i], "value")
		}
		time.Sleep(routingSettled)
		var readers sync.WaitGroup
		cutAt := time.Now().Add(time.Second) // After all readers have connected
		for i, key := range slices.Repeat(keys, 5) {
			// The router hedges after 113 ms, and the other replica waits 171 ms for zone c.
			limit := 320 * time.Millisecond
			if i >= len(keys) {
				// The router may detect the failure before that replica does. It then sends the read
				// there, and an unnecessary hedge can delay the response by a second fetch.
				limit += 200 * time.Millisecond
			}
			start := cutAt.Add(time.Duration(i) * 10 * time.Millisecond)
			for _, reader := range slices.Concat(c.clientsIn(t, zoneA)[1:], c.clientsIn(t, zoneB)[1:]) {
				readers.Go(func() {
					time.Sleep(time.Until(start))
					if got := reader.get(key); got != "value" || time.Since(start) > limit {
						t.Errorf("read %d of %s returned %q after %v, limit %v", i, key, got, time.Since(start), limit)
					}
				})
			}
		}
		time.Sleep(time.Until(cutAt))
		c.wan.setCut(zoneC, true)
		readers.Wait()
		c.wan.setCut(zoneC, false)
	})
}

func TestEventualWritesOverLongLinks(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedCluster(t)
		const roundTrip = 250 * time.Millisecond
		c.wan.setRoundTrips(roundTrip, roundTrip, roundTrip)
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1, Home: new("c")})
		clients := c.clientsIn(t, zoneA)
		for until := time.Now().Add(2 * routingSettled); time.Now().Before(until); {
			clients[2].get("cart:0") // A gateway measures round trips only while it has requests
		}
		// The first set of each router takes one round trip, and sends its value once: to zone c, and
		// from there to the other two zones.
		value := strings.Repeat("x", 100_000)
		for i, client := range clients {
			before := c.wan.bytes.Load()
			checkTakesAtMost(t, roundTrip+sameZone, "the first set", func() { client.set(fmt.Sprint("cart:first", i), value) })
			if sent := c.wan.bytes.Load() - before; sent > int64(len(value))*7/2 {
				t.Errorf("a set of %d bytes sent %d between zones", len(value), sent)
			}
		}

		c.wan.setCut(zoneC, true)
		time.Sleep(3 * time.Second)
		c.wan.setCut(zoneC, false)
		large := strings.Repeat("x", 1_000_000)
		for i, until := 0, time.Now().Add(8*time.Second); time.Now().Before(until); i++ {
			clients[i%len(clients)].set(fmt.Sprint("cart:", i), []string{"small", large}[i%2])
		}
	})
}
