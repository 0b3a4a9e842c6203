package throttle

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/telemetry/latency"
)

const testSlack = 100 * time.Millisecond

// On a node where any copy raises latency several times over, an ordinary copy stays near minRate.
// A rebuild runs at full speed.
func TestRebuildIgnoresLatencyGoal(t *testing.T) {
	for slack, want := range map[time.Duration][2]float64{0: {0, 0.05}, testSlack: {0.9, 1}} {
		sim := newSimulation(t)
		sim.controller.slack, sim.capacity, sim.maxThroughput = slack, 8<<20, 100<<20
		sim.run(5*time.Second, false)
		sim.run(20*time.Second, true)
		if used := sim.copied / 20 / sim.maxThroughput; used < want[0] || used > want[1] {
			t.Errorf("slack %v: got %.2f of the maximum throughput, want %v to %v", slack, used, want[0], want[1])
		}
	}
}

// Clients share a slow link with a rebuild. Its queue must stay far below their 2 s timeout.
func TestRebuildDoesNotSaturateSlowLink(t *testing.T) {
	for _, link := range []float64{1 << 19, 3 << 20, 20 << 20} {
		sim := newSimulation(t)
		sim.controller.slack, sim.link, sim.capacity = testSlack, link, link
		sim.run(5*time.Second, false)
		sim.run(20*time.Second, true)
		sim.copied = 0
		var longest time.Duration
		for range 600 {
			sim.run(100*time.Millisecond, true)
			longest = max(longest, sim.queueDelay())
		}
		if used := sim.copied / 60 / link; longest > 500*time.Millisecond || used < 0.5 {
			t.Errorf("%.0f bytes per second: clients queue for up to %v, and %.2f of the link is used", link, longest, used)
		}
	}
}

// A rebuild and an ordinary copy run together. Only the ordinary copy yields to a moderate rise in
// latency. The rebuild yields when latency approaches the request timeout.
func TestRebuildHasPriorityOverOtherCopies(t *testing.T) {
	var migrating atomic.Bool
	p := Pacer{RequestTimeout: 2 * time.Second, Migrating: migrating.Load}
	withRunningPacer(t, &p, func(t *testing.T) {
		var latency atomic.Int64
		latency.Store(int64(3 * time.Millisecond))
		defer startClients(&p, func() time.Duration { return time.Duration(latency.Load()) })()
		time.Sleep(6 * time.Second)
		migrating.Store(true)
		latency.Store(int64(30 * time.Millisecond))
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		for _, l := range []*AdaptiveLimiter{&p.AdaptiveLimiter, &p.Rebuild} {
			wg.Go(func() {
				for ctx.Err() == nil && l.Wait(ctx, 256<<10) == nil {
					time.Sleep(time.Millisecond)
				}
			})
		}
		time.Sleep(6 * time.Second)
		s, ratios := p.State(), p.ReportedRatios()
		if !s.Rebuilding || s.Throughput < 50<<20 || s.LatencyRatio < 8 || p.state().rate != minRate || ratios.Ordinary < 8 || ratios.Rebuild > 1 {
			t.Errorf("at 30 ms: got %+v, %+v and an ordinary rate of %.0f", s, ratios, p.state().rate)
		}
		latency.Store(int64(500 * time.Millisecond))
		time.Sleep(4 * time.Second)
		if rate := p.Rebuild.state().rate; rate != minRate {
			t.Errorf("at 500 ms: got a rebuild rate of %.0f, want minRate", rate)
		}
	})
}

// A replica that serves only reads from gateways slows its copies when those reads become slow.
func TestSlowGatewayReadsLimitRate(t *testing.T) {
	var migrating atomic.Bool
	p := Pacer{Migrating: migrating.Load}
	withRunningPacer(t, &p, func(t *testing.T) {
		readFor := func(d, delay time.Duration) {
			for until := time.Now().Add(d); time.Now().Before(until); {
				var timers [10]latency.BatchTimer
				for i := range timers {
					timers[i] = p.GatewayReads.Start(false)
				}
				time.Sleep(delay)
				for _, timer := range timers {
					p.GatewayReads.End(timer)
				}
			}
		}
		readFor(6*time.Second, 2*time.Millisecond)
		migrating.Store(true)
		readFor(2*time.Second, 10*time.Millisecond)
		if ratio := p.ReportedRatios().Ordinary; ratio < 4 || p.state().rate == 0 {
			t.Errorf("got ratio %.1f and rate %.0f, want a ratio of 5 and a limit", ratio, p.state().rate)
		}
	})
}
