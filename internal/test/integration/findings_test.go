package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/gateway"
	"unkai/internal/node"
	"unkai/internal/store"
)

// delayedDisk reports a latency that the test sets.
type delayedDisk struct {
	store.Engine
	latency *atomic.Int64
}

func (d delayedDisk) DiskLatency() time.Duration { return time.Duration(d.latency.Load()) }
func (delayedDisk) MeasureDisk()                 {}

// One node has a slow disk. The gateway is healthy and all its requests succeed, but no other node may restart.
func TestSlowNodeKeepsGatewaysAndBlocksRestarts(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		env := envOf(t)
		var latencies [3]atomic.Int64
		var all []*node.Node
		for i := range 3 {
			latencies[i].Store(int64(time.Millisecond))
			cfg := testConfig(t, node.StoreDisk)
			cfg.Buckets = 16
			if i > 0 {
				cfg.Join = []string{all[0].PeerAddr()}
			}
			engine, err := env.openStore(cfg.DataDir, cfg.Buckets)
			if err != nil {
				t.Fatal(err)
			}
			cfg.Engine = delayedDisk{engine, &latencies[i]}
			cfg.Bind, cfg.Dial = env.network.Listen, env.network.Dial
			cfg.OpenHints = func() (store.Engine, error) { return env.openStore(cfg.DataDir+"/hints", cfg.Buckets) }
			n, err := node.Start(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { stop(t, n) })
			all = append(all, n)
		}
		awaitSettled(t, 3, all...)
		cfg := gateway.DefaultConfig()
		cfg.Join, cfg.Listen, cfg.HTTP = []string{all[0].PeerAddr()}, "127.0.0.1:0", "127.0.0.1:0"
		cfg.Bind, cfg.Dial, cfg.Log = env.network.Listen, env.network.Dial, slog.New(slog.DiscardHandler)
		g, err := gateway.Start(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := g.Stop(context.Background()); err != nil {
				t.Error(err)
			}
		}()
		c := dialAddr(t, g.ClientAddr())
		time.Sleep(5 * time.Second)
		latencies[2].Store(int64(200 * time.Millisecond))
		for i := range 300 {
			if got := c.roundTrip(fmt.Sprintf("set k%d 0 0 1\r\nv\r\n", i)); got != "STORED" {
				t.Fatal(got)
			}
			time.Sleep(100 * time.Millisecond)
		}
		for i, n := range all {
			for _, f := range fetchStatus(t, n).Findings {
				if f.Severity == api.SeverityCritical {
					t.Errorf("node %d has the critical finding %s: %s", i, f.Code, f.Describe())
				}
			}
		}
		// The node is not stalled and passes every probe, but nothing shows that it could carry a quorum.
		ft := fetchReport[api.Status](t, all[0], "/v1/status?confirm&probe").FaultTolerance
		if len(ft.Slow) != 1 || ft.Slow[0].Stalled || ft.RestartSafe {
			t.Errorf("beside the slow nodes %+v, a restart is safe: %v", ft.Slow, ft.RestartSafe)
		}
		checkContains(t, findRestartObjection(t, all[0], all[1]), "no quorum without")
		if objection := findRestartObjection(t, all[0], all[2]); objection != "" {
			t.Errorf("the restart of the slow node: %s", objection)
		}
	})
}
