package node_test

import (
	"encoding/json"
	"net"
	"testing"
	"time"

	"unkai/internal/api"
)

func fetchStatusAt(t *testing.T, httpAddr net.Addr) (s api.Status) {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + httpAddr.String() + "/v1/status")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&s); err != nil {
		t.Fatal(err)
	}
	return s
}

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
