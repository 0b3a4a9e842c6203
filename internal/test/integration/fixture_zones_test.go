package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/gateway"
	"unkai/internal/node"
)

// The zones of a memNetwork. Zone z has the IP address 127.0.z.1.
const (
	zoneA = iota
	zoneB
	zoneC
	numZones
)

func zoneName(zone int) string { return string(rune('a' + zone)) }

// zoneAddress returns an address in a zone, with a port that the network chooses.
func zoneAddress(zone int) string { return fmt.Sprintf("127.0.%d.1:0", zone) }

func zoneOfAddress(address string) int {
	at, err := netip.ParseAddrPort(address)
	if err != nil || !at.Addr().Is4() {
		return zoneA
	}
	return int(at.Addr().As4()[2]) % numZones
}

// dialerAt returns the Dial function of a process that listens at address.
func (n *memNetwork) dialerAt(address string) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, to string) (net.Conn, error) {
		return n.dialFrom(ctx, zoneOfAddress(address), to)
	}
}

// memWAN holds the links between the zones of a memNetwork. The zero value adds no delay.
type memWAN struct {
	roundTrips [numZones][numZones]atomic.Int64
	cut        [numZones]atomic.Bool
	cutPairs   [numZones][numZones]atomic.Bool // By the lower zone, then the higher one
	bytes      atomic.Int64                    // Written between zones
}

// setRoundTrips sets the round trips between zones, in addition to twice memLatency.
func (w *memWAN) setRoundTrips(ab, ac, bc time.Duration) {
	for from, row := range [][]time.Duration{{0, ab, ac}, {ab, 0, bc}, {ac, bc, 0}} {
		for to, roundTrip := range row {
			w.roundTrips[from][to].Store(int64(roundTrip))
		}
	}
}

// setCut silently stops or resumes all traffic between a zone and the others.
func (w *memWAN) setCut(zone int, cut bool) { w.cut[zone].Store(cut) }

// memPath is one direction between two zones, or within one.
type memPath struct {
	wan      *memWAN
	from, to int
}

func (p memPath) delay() time.Duration {
	return time.Duration(p.wan.roundTrips[p.from][p.to].Load()) / 2
}

func (p memPath) isCut() bool {
	if p.wan.cutPairs[min(p.from, p.to)][max(p.from, p.to)].Load() {
		return true
	}
	return p.from != p.to && (p.wan.cut[p.from].Load() || p.wan.cut[p.to].Load())
}

func (p memPath) countBytes(n int) {
	if p.from != p.to {
		p.wan.bytes.Add(int64(n))
	}
}

// zonedCluster is a cluster in three distant zones. Index i of nodes and of gateways is in zone
// i % numZones.
type zonedCluster struct {
	wan      *memWAN
	nodes    []*node.Node
	gateways []*gateway.Gateway
	log      *syncBuffer // Warnings and errors of all processes
}

// startZonedCluster starts six nodes and three gateways with default timeouts. The round trips are
// 20 ms (a-b), 60 ms (a-c) and 70 ms (b-c). The test must use runVirtual.
func startZonedCluster(t *testing.T) *zonedCluster {
	t.Helper()
	return startZonedClusterAt(t, 20*time.Millisecond, 60*time.Millisecond, 70*time.Millisecond)
}

// startZonedClusterAt is like startZonedCluster, but with the given round trips.
func startZonedClusterAt(t *testing.T, ab, ac, bc time.Duration, options ...func(*node.Config)) *zonedCluster {
	t.Helper()
	network := envOf(t).network
	c := &zonedCluster{wan: &network.wan, nodes: make([]*node.Node, 2*numZones), log: new(syncBuffer)}
	c.wan.setRoundTrips(ab, ac, bc)
	log := slog.New(slog.NewTextHandler(c.log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	var peers []string
	for i := range c.nodes {
		peers = append(peers, fmt.Sprintf("127.0.%d.1:%d", i%numZones, 7000+i))
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	errs := make(chan error)
	for i := range c.nodes {
		cfg := node.DefaultConfig()
		cfg.DataDir, cfg.Zone, cfg.Join, cfg.Expect = t.TempDir(), zoneName(i%numZones), peers, len(peers)
		cfg.Listen, cfg.Peer, cfg.HTTP = zoneAddress(i%numZones), peers[i], zoneAddress(i%numZones)
		cfg.MemoryBytes, cfg.CacheBytes, cfg.Buckets, cfg.Log = 64<<20, 8<<20, 64, log
		for _, option := range options {
			option(&cfg)
		}
		go func() {
			n, err := startNode(ctx, t, cfg)
			if c.nodes[i] = n; err == nil {
				t.Cleanup(func() { stop(t, n) })
			}
			errs <- err
		}()
	}
	for range c.nodes {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	awaitSettled(t, len(c.nodes), c.nodes...)
	for zone := range numZones {
		cfg := gateway.DefaultConfig()
		cfg.Join, cfg.Listen, cfg.HTTP, cfg.Log = peers, zoneAddress(zone), zoneAddress(zone), log
		cfg.Bind, cfg.Dial = network.Listen, network.dialerAt(cfg.Listen)
		g, err := gateway.Start(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := g.Stop(context.Background()); err != nil {
				t.Error(err)
			}
		})
		c.gateways = append(c.gateways, g)
	}
	time.Sleep(time.Second + 4*max(ab, ac, bc)) // The gateways connect to all nodes
	return c
}

// nearestZone is the round trip from each zone of a zonedCluster to the nearest other zone.
var nearestZone = [numZones]time.Duration{20 * time.Millisecond, 20 * time.Millisecond, 60 * time.Millisecond}

// localHops is the latency that a request may spend within zones.
const localHops = 8 * memLatency
