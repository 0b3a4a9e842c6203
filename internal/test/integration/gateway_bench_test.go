package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"testing"
	"time"

	"unkai/internal/gateway"
	"unkai/internal/node"
)

// BenchmarkGateway sends each request to the key's coordinator, to a gateway, and to the one node
// of four that does not store the key. It reports the median latencies and their ratios.
func BenchmarkGateway(b *testing.B) {
	var all []*node.Node
	for range 4 {
		all = append(all, startBenchNode(b, all))
		awaitIdle(b, all[0], len(all))
	}
	cfg := gateway.DefaultConfig()
	cfg.Join, cfg.Listen, cfg.HTTP, cfg.Log = []string{all[0].PeerAddr()}, "127.0.0.1:0", "", slog.New(slog.DiscardHandler)
	g, err := gateway.Start(b.Context(), cfg)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := g.Stop(ctx); err != nil {
			b.Error(err)
		}
	})
	clients := dialAll(b, all[0].ClientAddr(), all[1].ClientAddr(), all[2].ClientAddr(), all[3].ClientAddr(), g.ClientAddr())
	const keys = 64
	var coordinator, other [keys]net.Addr
	top := all[0].Topology()
	space := top.Space()
	for k := range keys {
		members := top.Route(space.Bucket(space.Hash([]byte(fmt.Sprint("key", k))))).Members
		for _, n := range all {
			switch slices.Index(members, n.ID()) {
			case 0:
				coordinator[k] = n.ClientAddr()
			case -1:
				other[k] = n.ClientAddr()
			}
		}
	}
	for _, kind := range []string{"get", "set"} {
		b.Run(kind, func(b *testing.B) {
			var took [3][]time.Duration
			for i := 0; b.Loop(); i++ {
				k := i % keys
				for j, at := range []net.Addr{coordinator[k], g.ClientAddr(), other[k]} {
					took[j] = append(took[j], timeRequest(b, clients[at], kind, fmt.Sprint("key", k)))
				}
			}
			median := func(d []time.Duration) float64 {
				slices.Sort(d)
				return float64(d[len(d)/2].Nanoseconds()) / 1000
			}
			b.ReportMetric(median(took[0]), "µs-right")
			b.ReportMetric(median(took[1]), "µs-gateway")
			b.ReportMetric(median(took[2]), "µs-other")
			b.ReportMetric(median(took[1])/median(took[0]), "gateway/right")
			b.ReportMetric(median(took[1])/median(took[2]), "gateway/other")
		})
	}
}
