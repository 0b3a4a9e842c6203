package throttle

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/telemetry/latency"
)

// withRunningPacer calls f while the Pacer runs in virtual time.
func withRunningPacer(t *testing.T, p *Pacer, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p.Latencies, p.GatewayReads = new(latency.Recorder), new(latency.Recorder)
		if p.Migrating == nil {
			p.Migrating = func() bool { return true }
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { p.Run(ctx) })
		f(t)
		cancel()
		wg.Wait()
	})
}

// startClients starts one write batch per millisecond, with the given latency, until stop is
// called.
func startClients(p *Pacer, latency func() time.Duration) (stop func()) {
	quit := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.NewTicker(time.Millisecond); ; {
			select {
			case <-quit:
				tick.Stop()
				return
			case <-tick.C:
				wg.Go(func() {
					b := p.Latencies.Start(true)
					time.Sleep(latency())
					p.Latencies.End(b)
				})
			}
		}
	})
	return sync.OnceFunc(func() { close(quit); wg.Wait() })
}

func TestWaitWithoutClients(t *testing.T) {
	var p Pacer
	withRunningPacer(t, &p, func(t *testing.T) {
		start := time.Now()
		for range 1000 {
			if err := p.Wait(t.Context(), 1<<20); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("a GiB took %v", took)
		}
	})
}

// High client latency lowers the combined rate of all callers to minRate, and State reports that.
// The limit ends when the clients leave.
func TestWaitWithClients(t *testing.T) {
	var p Pacer
	var migrating atomic.Bool
	p.Migrating = migrating.Load
	withRunningPacer(t, &p, func(t *testing.T) {
		stop := startClients(&p, func() time.Duration {
			if migrating.Load() {
				return 9 * time.Millisecond
			}
			return 3 * time.Millisecond
		})
		defer stop()
		time.Sleep(10 * time.Second)
		migrating.Store(true)
		quit := make(chan struct{})
		var wg sync.WaitGroup
		var copied atomic.Int64
		for range 4 {
			wg.Go(func() {
				for {
					select {
					case <-quit:
						return
					default:
					}
					if err := p.Wait(t.Context(), 64<<10); err != nil {
						t.Error(err)
					}
					copied.Add(64 << 10)
					time.Sleep(time.Millisecond) // without a limit, Wait does not advance the clock
				}
			})
		}
		time.Sleep(10 * time.Second)
		before := copied.Load()
		time.Sleep(10 * time.Second)
		if n := copied.Load() - before; n < 9*minRate || n > 10*minRate+4*64<<10 {
			t.Errorf("got %d bytes in 10 s at the minimum rate", n)
		}
		if s := p.State(); s.RateLimit != minRate || s.LatencyRatio < 2.5 || s.LatencyRatio > 3.5 || s.SlowReceiver || s.Throughput < minRate*8/10 {
			t.Errorf("%+v", s)
		}
		if ratio := p.ReportedRatios().Ordinary; ratio < 2.5 {
			t.Errorf("got ReportedRatio %v, want at least 2.5", ratio)
		}
		stop()
		time.Sleep(3 * time.Second)
		if s := p.State(); s.RateLimit != 0 {
			t.Errorf("the clients have gone: %+v", s)
		}
		close(quit)
		wg.Wait()
	})
}

// Wait returns immediately on cancellation, but its bytes stay queued.
func TestCanceledWaitStillDelaysLaterCallers(t *testing.T) {
	var p Pacer
	withRunningPacer(t, &p, func(t *testing.T) {
		p.mu.Lock()
		p.controller.rate, p.controller.slowRemaining = minRate, time.Hour
		p.mu.Unlock()
		start := time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				if err := p.Wait(ctx, 2*minRate); !errors.Is(err, context.Canceled) || time.Since(start) != 300*time.Millisecond {
					t.Errorf("after %v: %v", time.Since(start), err)
				}
			})
		}
		time.Sleep(300 * time.Millisecond)
		cancel()
		wg.Wait()
		if err := p.Wait(t.Context(), minRate); err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took < 17*time.Second || took > 18*time.Second {
			t.Errorf("Wait returned after %v, want 17 s", took)
		}
	})
}

// The Pacer polls its receivers' latency ratio and detects slow responses.
func TestPacerReactsToReceivers(t *testing.T) {
	var p Pacer
	var polls atomic.Int64
	p.PollReceivers = func(context.Context) Ratios { polls.Add(1); return Ratios{Ordinary: 4} }
	withRunningPacer(t, &p, func(t *testing.T) {
		copyFor := func(d time.Duration) {
			for until := time.Now().Add(d); time.Now().Before(until); time.Sleep(time.Millisecond) {
				if err := p.Wait(t.Context(), 16<<10); err != nil {
					t.Error(err)
				}
			}
		}
		copyFor(3*maxInterval + minInterval)
		if s := p.State(); polls.Load() < 3 || s.LatencyRatio != 4 || s.RateLimit == 0 {
			t.Errorf("polled %d times: %+v", polls.Load(), s)
		}
		p.RecordResponse(slowResponseTime, false)
		copyFor(maxInterval + minInterval)
		if p.State().SlowReceiver {
			t.Error("SlowReceiver is true after a timely response")
		}
		p.RecordResponse(slowResponseTime+1, false)
		copyFor(maxInterval + minInterval)
		if !p.State().SlowReceiver {
			t.Error("SlowReceiver is false after a slow response")
		}
	})
}

func TestRefundedBytesDoNotDelayLaterCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		p.controller.rate = minRate
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for range 16 {
			if err := p.Wait(ctx, minRate); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			p.Refund(minRate)
		}
		start := time.Now()
		if err := p.Wait(t.Context(), minRate); err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took > time.Second+time.Millisecond {
			t.Errorf("the next caller waited %v", took)
		}
	})
}

// Key listings and backups are throttled without a job. The latency that they cause does not become
// the baseline.
func TestCopyingWithoutAJob(t *testing.T) {
	p := Pacer{Migrating: func() bool { return false }}
	withRunningPacer(t, &p, func(t *testing.T) {
		var latency atomic.Int64
		latency.Store(int64(30 * time.Millisecond))
		defer startClients(&p, func() time.Duration { return time.Duration(latency.Load()) })()
		time.Sleep(5 * time.Second)
		latency.Store(int64(90 * time.Millisecond))
		for range 10 {
			if err := p.Wait(t.Context(), 2*minRate); err != nil {
				t.Error(err)
			}
		}
		if s := p.State(); s.RateLimit != minRate || s.LatencyRatio < 2.5 {
			t.Errorf("%+v", s)
		}
	})
}

// A backup that raises client latency to less than minScanBaseline keeps its speed.
func TestScanIgnoresLowLatency(t *testing.T) {
	p := Pacer{Migrating: func() bool { return false }}
	withRunningPacer(t, &p, func(t *testing.T) {
		var latency atomic.Int64
		latency.Store(int64(time.Millisecond))
		defer startClients(&p, func() time.Duration { return time.Duration(latency.Load()) })()
		time.Sleep(5 * time.Second)
		latency.Store(int64(20 * time.Millisecond))
		for range 10 {
			if err := p.Wait(t.Context(), 2*minRate); err != nil {
				t.Error(err)
			}
		}
		if s := p.State(); s.RateLimit <= startRate {
			t.Errorf("the rate has not risen: %+v", s)
		}
	})
}
