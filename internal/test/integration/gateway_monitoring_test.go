package integration_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/gateway"
	"unkai/internal/node"
)

func fetchReport[T any](t *testing.T, n *node.Node, path string) (report T) {
	t.Helper()
	if err := json.Unmarshal([]byte(fetchBody(t, n, path)), &report); err != nil {
		t.Fatal(err)
	}
	return report
}

// A gateway reads directly from the replicas, so no coordinator sees these reads.
func TestSlowReadsOfGatewayAreReported(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const roundTrip, reads = 200 * time.Millisecond, 15
		c := startZonedClusterAt(t, roundTrip, roundTrip, roundTrip)
		client, n := dialAddr(t, c.gateways[0].ClientAddr()), c.nodes[1]
		countLogged := func() (count int) {
			for _, op := range fetchReport[api.SlowLog](t, n, "/v1/slow").Operations {
				if op.Key == "cart" && op.Seconds >= roundTrip.Seconds() && op.Gateway != "" {
					count++
				}
			}
			return count
		}
		for range reads {
			client.expectReply("get cart\r\n", "END\r\n")
		}
		time.Sleep(3 * time.Second)
		if got := countLogged(); got != reads {
			t.Errorf("the slow log has %d of %d reads", got, reads)
		}
		list := fetchNodes(t, n)
		if !slices.ContainsFunc(list.Nodes, func(m api.Node) bool { return m.ServedRate > 0 }) {
			t.Error("no node has served an operation")
		}
		time.Sleep(10 * time.Second)
		if p99 := slices.Max(fetchReport[api.History](t, n, "/v1/history").Total.ReadP99); p99 < 180_000 || p99 > 250_000 {
			t.Errorf("the p99 of reads is %d µs", p99)
		}

		resp, err := httpClient(t).Post("http://"+n.HTTPAddr().String()+"/v1/slow", "application/json", strings.NewReader(`{"above_seconds": 1}`))
		if err != nil || resp.StatusCode != http.StatusOK || resp.Body.Close() != nil {
			t.Fatal(resp, err)
		}
		time.Sleep(3 * time.Second)
		client.expectReply("get cart\r\n", "END\r\n")
		time.Sleep(3 * time.Second)
		if got := countLogged(); got != reads {
			t.Errorf("the gateway ignored the threshold: %d entries", got)
		}
	})
}

func TestTargetsKeepProcessesThatAreDown(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, time.Millisecond, time.Millisecond, time.Millisecond, func(cfg *node.Config) { cfg.Metrics = cfg.HTTP })
		n, network := c.nodes[0], envOf(t).network
		count := func(kind string) int { return len(fetchReport[[]api.TargetGroup](t, n, "/v1/targets/"+kind)) }
		var gateways []*gateway.Gateway
		for zone := range 2 {
			cfg := gateway.DefaultConfig()
			cfg.Join, cfg.Listen, cfg.Metrics, cfg.HTTP = []string{n.PeerAddr()}, zoneAddress(zone), zoneAddress(zone), ""
			cfg.Bind, cfg.Dial, cfg.Log = network.Listen, network.dialerAt(cfg.Listen), slog.New(slog.DiscardHandler)
			g, err := gateway.Start(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			gateways = append(gateways, g)
		}
		time.Sleep(5 * time.Second)
		if count("nodes") != 6 || count("gateways") != 2 {
			t.Errorf("%d nodes and %d gateways are listed", count("nodes"), count("gateways"))
		}

		if err := gateways[0].Stop(context.Background()); err != nil {
			t.Error(err)
		}
		time.Sleep(2 * time.Second)
		if got := fetchNodes(t, n).DisconnectedGateways; len(got) != 1 || !got[0].HasStopped {
			t.Errorf("after a shutdown, the disconnected gateways are %+v", got)
		}
		events := fetchReport[api.EventList](t, n, "/v1/events").Events
		events = slices.DeleteFunc(events, func(e api.Event) bool { return e.Kind != api.EventGateway })
		if len(events) != 1 || events[0].Action != "gateway down" {
			t.Errorf("after a shutdown, the gateway events are %+v", events)
		}
		c.wan.setCut(1, true)
		time.Sleep(2 * time.Minute)
		if count("nodes") != 6 || count("gateways") != 2 {
			t.Errorf("after a shutdown and a partition, %d nodes and %d gateways are listed", count("nodes"), count("gateways"))
		}
		for _, m := range fetchNodes(t, n).Nodes {
			if isDown := m.DownSeconds > 100 && m.DownSeconds < 125; isDown != (m.Zone == zoneName(1)) {
				t.Errorf("a node in zone %s has been down for %v s", m.Zone, m.DownSeconds)
			}
			if strings.HasPrefix(m.Problem, "node "+m.ID) {
				t.Errorf("the problem repeats the node's ID: %s", m.Problem)
			}
		}
		if err := gateways[1].Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
}
