package integration_test

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
)

// forEachEntryPoint calls f with a client of every node and gateway.
func (c *zonedCluster) forEachEntryPoint(t *testing.T, f func(name string, zone int, conn *client)) {
	visit := func(kind string, i int, addr net.Addr) {
		f(fmt.Sprintf("%s %d in zone %s", kind, i, zoneName(i%numZones)), i%numZones, dialAddr(t, addr))
	}
	for i, n := range c.nodes {
		visit("node", i, n.ClientAddr())
	}
	for i, g := range c.gateways {
		visit("gateway", i, g.ClientAddr())
	}
}

// timeExchange sends a request, reads a response of the given size, and returns the latency.
func (c *client) timeExchange(request string, responseSize int) (string, time.Duration) {
	c.t.Helper()
	start, response := time.Now(), make([]byte, responseSize)
	if err := c.c.SetDeadline(start.Add(testTimeout)); err != nil {
		c.t.Fatal(err)
	}
	if _, err := io.WriteString(c.c, request); err != nil {
		c.t.Fatal(err)
	}
	if n, err := io.ReadFull(c.r, response); err != nil {
		c.t.Fatalf("%.40q: got %.80q, %v", request, response[:n], err)
	}
	return string(response), time.Since(start)
}

// expectReply returns the latency of a request, and fails unless the response is want.
func (c *client) expectReply(request, want string) time.Duration {
	c.t.Helper()
	got, latency := c.timeExchange(request, len(want))
	if got != want {
		c.t.Fatalf("%.40q: got %.80q, want %.80q", request, got, want)
	}
	return latency
}

// setPipelined stores a paddedValue for each key with one write, and returns the latency.
func (c *client) setPipelined(keys []string, size int) time.Duration {
	c.t.Helper()
	var request strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&request, "set %s 0 0 %d\r\n%s\r\n", key, size, paddedValue(key, size))
	}
	return c.expectReply(request.String(), strings.Repeat("STORED\r\n", len(keys)))
}

// getMany reads the paddedValue of each key with one get, and returns the latency.
func (c *client) getMany(keys []string, size int) time.Duration {
	c.t.Helper()
	var want strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&want, "VALUE %s 0 %d\r\n%s\r\n", key, size, paddedValue(key, size))
	}
	return c.expectReply("get "+strings.Join(keys, " ")+"\r\n", want.String()+"END\r\n")
}

// getQuietMeta is getMany with a pipeline of quiet meta gets.
func (c *client) getQuietMeta(keys []string, size int) time.Duration {
	c.t.Helper()
	var request, want strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&request, "mg %s v q\r\n", key)
		fmt.Fprintf(&want, "VA %d\r\n%s\r\n", size, paddedValue(key, size))
	}
	return c.expectReply(request.String()+"mn\r\n", want.String()+"MN\r\n")
}

// getQuietBinary is getMany with a pipeline of binary GETQ requests.
func (c *client) getQuietBinary(keys []string, size int) time.Duration {
	c.t.Helper()
	const headerLen, flagsLen, opGetQ, opNoop = 24, 4, 0x09, 0x0a
	packet := func(opcode byte, key string) string {
		header := [headerLen]byte{0x80, opcode}
		binary.BigEndian.PutUint16(header[2:], uint16(len(key)))
		binary.BigEndian.PutUint32(header[8:], uint32(len(key)))
		return string(header[:]) + key
	}
	var request strings.Builder
	for _, key := range keys {
		request.WriteString(packet(opGetQ, key))
	}
	got, latency := c.timeExchange(request.String()+packet(opNoop, ""), len(keys)*(headerLen+flagsLen+size)+headerLen)
	for i, key := range keys {
		if value := got[i*(headerLen+flagsLen+size)+headerLen+flagsLen:][:size]; value != paddedValue(key, size) {
			c.t.Fatalf("%s: got %.40q", key, value)
		}
	}
	return latency
}

func TestReadsAndPipelinesAcrossZones(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const size = 4096
		c := startZonedCluster(t)
		setNamespace(t, c.nodes[0], api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1})
		strong, carts := numberedKeys("k", 100), numberedKeys("cart:", 100)
		var mixed []string
		for i := range 50 {
			mixed = append(mixed, strong[i], carts[i])
		}
		time.Sleep(5 * time.Second) // All processes learn of the namespace
		dial(t, c.nodes[0]).setPipelined(carts, size)
		const farthestZone = 70 * time.Millisecond
		c.forEachEntryPoint(t, func(name string, zone int, conn *client) {
			check := func(what string, latency, limit time.Duration) {
				if latency > limit {
					t.Errorf("%s: %s took %v, want at most %v", name, what, latency, limit)
				}
			}
			// Two batches, each of which places a hold, and then goes to the coordinators and on to a replica.
			check("100 sets", conn.setPipelined(strong, size), 2*nearestZone[zone]+4*farthestZone+2*localHops)
			time.Sleep(time.Second) // The farthest replicas receive the values
			oneTrip := nearestZone[zone] + localHops
			for _, key := range strong[:6] {
				check("a get", conn.getMany([]string{key}, size), oneTrip)
			}
			// Heartbeats and repair also cross the zones, in bursts. The cheapest get has the least of them.
			var costs []int64
			for range 3 {
				bytesBefore := c.wan.bytes.Load()
				check("a get of 100 keys", conn.getMany(strong, size), oneTrip)
				costs = append(costs, c.wan.bytes.Load()-bytesBefore)
				time.Sleep(100 * time.Millisecond)
			}
			if perKey := slices.Min(costs) / 100; perKey > 250 {
				t.Errorf("%s: %d bytes per key crossed the zones", name, perKey)
			}
			check("a get of repeated keys", conn.getMany(append(strong[:50:50], strong[:50]...), size), oneTrip)
			check("100 meta gets", conn.getQuietMeta(strong, size), oneTrip)
			check("100 binary gets", dialAddr(t, conn.c.RemoteAddr()).getQuietBinary(strong, size), oneTrip)
			check("a get of always-writable keys", conn.getMany(carts, size), farthestZone+localHops)
			check("a get of both kinds of keys", conn.getMany(mixed, size), farthestZone+localHops)
		})
	})
}

// Values that exceed the budget of one round trip are deferred, and still arrive in order.
func TestMultiGetOfLargeValuesAcrossZones(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const size = 300_000
		c, keys := startZonedCluster(t), numberedKeys("k", 20)
		dial(t, c.nodes[0]).setPipelined(keys, size)
		time.Sleep(time.Second)
		for _, addr := range []net.Addr{c.nodes[zoneA].ClientAddr(), c.gateways[zoneA].ClientAddr()} {
			if latency := dialAddr(t, addr).getMany(keys, size); latency < 2*nearestZone[zoneA] || latency > 5*(nearestZone[zoneA]+localHops) {
				t.Errorf("6 MB took %v, want 2 to 5 round trips", latency)
			}
		}
	})
}

// Hedging serves strong reads before the failure detector notices a silent zone.
func TestStrongReadsHideSilentZone(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, keys := startZonedCluster(t), numberedKeys("k", 20)
		dial(t, c.nodes[0]).setPipelined(keys, 100)
		for _, addr := range []net.Addr{c.nodes[zoneC].ClientAddr(), c.gateways[zoneB].ClientAddr()} {
			time.Sleep(10 * time.Second) // The zones reconnect
			conn := dialAddr(t, addr)
			c.wan.setCut(zoneA, true)
			for range 15 {
				if latency := conn.getMany(keys, 100); latency > 200*time.Millisecond {
					t.Errorf("a get took %v", latency)
				}
			}
			c.wan.setCut(zoneA, false)
		}
	})
}
