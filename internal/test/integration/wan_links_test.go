package integration_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
)

// Nodes and gateways report the network round trip to each node, and follow a change.
func TestRoundTripsAcrossZones(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedCluster(t)
		zones := map[string]int{}
		for i, n := range c.nodes {
			zones[n.ID().String()] = i % numZones
		}
		check := func(process string, from int, links []api.Link, wantLinks int) {
			t.Helper()
			if len(links) != wantLinks {
				t.Errorf("%s has %d links, want %d", process, len(links), wantLinks)
			}
			for _, l := range links {
				want := 2 * (memLatency + memPath{c.wan, from, zones[l.Node]}.delay())
				if got := time.Duration(l.RoundTrip * float64(time.Second)); (got - want).Abs() > time.Microsecond {
					t.Errorf("%s to zone %s: round trip %v, want %v", process, zoneName(zones[l.Node]), got, want)
				}
			}
		}
		conn := dialAddr(t, c.gateways[zoneB].ClientAddr())
		for range 2 {
			check("node in c", zoneC, fetchStatusAt(t, c.nodes[zoneC].HTTPAddr()).Links, 5)
			check("gateway in b", zoneB, fetchStatusAt(t, c.gateways[zoneB].HTTPAddr()).Links, 6)
			c.wan.setRoundTrips(150*time.Millisecond, 10*time.Millisecond, 250*time.Millisecond)
			for until := time.Now().Add(6 * time.Second); time.Now().Before(until); time.Sleep(200 * time.Millisecond) {
				conn.get("k")
			}
		}
	})
}

// timeUntilUnreachable cuts zone c and returns how long the nodes of the other zones take to notice.
func timeUntilUnreachable(t *testing.T, c *zonedCluster) time.Duration {
	t.Helper()
	if !c.nodes[zoneA].Reachable(c.nodes[zoneC].ID()) {
		t.Fatal("zone c is unreachable before the partition")
	}
	c.wan.setCut(zoneC, true)
	start := time.Now()
	for i, n := range c.nodes {
		for i%numZones != zoneC && (n.Reachable(c.nodes[zoneC].ID()) || n.Reachable(c.nodes[zoneC+numZones].ID())) {
			if time.Sleep(10 * time.Millisecond); time.Since(start) > 10*time.Second {
				t.Fatalf("node %d did not notice the partition", i)
			}
		}
	}
	return time.Since(start)
}

// Detection takes one ping interval, 350 ms and one round trip. An earlier outage does not delay it.
func TestRepeatedZoneOutageIsDetectedPromptly(t *testing.T) {
	for _, roundTrip := range []time.Duration{70 * time.Millisecond, 250 * time.Millisecond} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				c := startZonedClusterAt(t, 20*time.Millisecond, roundTrip, roundTrip)
				for outage := range 2 {
					// The ping may be staggered by 50 ms and coalesced by 40 ms, and ticks and polls take 10 ms
					// each. A timeout that the first outage had raised would add a whole second.
					if got, limit := timeUntilUnreachable(t, c), 800*time.Millisecond+roundTrip; got > limit {
						t.Errorf("outage %d was detected after %v, want at most %v", outage+1, got, limit)
					}
					time.Sleep(3500 * time.Millisecond) // Too long for a stall
					c.wan.setCut(zoneC, false)
					time.Sleep(3 * time.Second)
				}
			})
		})
	}
}

// Very distant zones bootstrap with --expect and exchange large values without any warning.
func TestDistantZonesLogNoWarnings(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, 250*time.Millisecond, 250*time.Millisecond, 250*time.Millisecond)
		conn, value := dialAddr(t, c.gateways[zoneA].ClientAddr()), strings.Repeat("v", 1<<20)
		for i := range 3 {
			key := fmt.Sprint("k", i)
			if conn.set(key, value); conn.get(key) != value {
				t.Errorf("%s has the wrong value", key)
			}
		}
		if log := c.log.String(); log != "" {
			t.Errorf("got warnings:\n%s", log)
		}
	})
}

// The bytes that nodes report for other zones are the bytes that cross the network between zones.
func TestZoneTrafficMatchesTheNetwork(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedCluster(t)
		sumSent := func() (sum int64) {
			for i, n := range c.nodes {
				traffic := fetchStatus(t, n).ZoneTraffic
				if len(traffic) != 2 || traffic[0].Zone == zoneName(i%numZones) || traffic[1].Zone == zoneName(i%numZones) {
					t.Fatalf("node %d reports %+v, want the two other zones", i, traffic)
				}
				sum += traffic[0].BytesOut + traffic[1].BytesOut
			}
			return sum
		}
		reported, actual := sumSent(), c.wan.bytes.Load()
		for i := range 10 {
			dial(t, c.nodes[zoneA]).set(fmt.Sprint("k", i), strings.Repeat("v", 400<<10))
		}
		time.Sleep(time.Second)
		reported, actual = sumSent()-reported, c.wan.bytes.Load()-actual
		if actual < 8_000_000 || reported > actual+actual/100 || reported < actual-actual/100 {
			t.Errorf("nodes report %d bytes, the network carried %d", reported, actual)
		}
		if want := `unkai_zone_sent_bytes_total{peer_zone="c"}`; !strings.Contains(fetchBody(t, c.nodes[zoneA], "/metrics"), want) {
			t.Errorf("the metrics lack %s", want)
		}
		if traffic := fetchStatusAt(t, c.gateways[zoneA].HTTPAddr()).ZoneTraffic; len(traffic) != numZones || traffic[zoneC].BytesIn == 0 {
			t.Errorf("a gateway reports %+v, want all zones", traffic)
		}
	})
}
