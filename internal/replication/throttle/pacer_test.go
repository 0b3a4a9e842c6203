package throttle

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// at runs f with a pacer that runs, in virtual time.
func at(t *testing.T, p *Pacer, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		if p.Migrating == nil {
			p.Migrating = func() bool { return true }
		}
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		all.Go(func() { p.Run(ctx) })
		f(t)
		cancel()
		all.Wait()
	})
}

// clients lets some wait so long, until it is stopped.
func clients(p *Pacer, wait func() time.Duration) (stop func()) {
	quit := make(chan struct{})
	var all sync.WaitGroup
	all.Go(func() {
		for tick := time.NewTicker(time.Millisecond); ; {
			select {
			case <-quit:
				tick.Stop()
				return
			case <-tick.C:
				all.Go(func() {
					b := p.Latencies.Start(true)
					time.Sleep(wait())
					p.Latencies.End(b)
				})
			}
		}
	})
	return sync.OnceFunc(func() { close(quit); all.Wait() })
}

// Nobody waits for nobody.
func TestWaitWithoutClients(t *testing.T) {
	var p Pacer
	at(t, &p, func(t *testing.T) {
		began := time.Now()
		for range 1000 {
			if err := p.Wait(t.Context(), 1<<20); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took != 0 {
			t.Errorf("a GiB took %v", took)
		}
	})
}

// Who copies while clients wait long comes down to the floor, the several together;
// it says so; and the wait ends with the clients.
func TestWaitWithClients(t *testing.T) {
	var p Pacer
	var moving atomic.Bool
	p.Migrating = moving.Load
	at(t, &p, func(t *testing.T) {
		stop := clients(&p, func() time.Duration {
			if moving.Load() {
				return 9 * time.Millisecond
			}
			return 3 * time.Millisecond
		})
		defer stop()
		time.Sleep(10 * time.Second)
		moving.Store(true)
		quit := make(chan struct{})
		var all sync.WaitGroup
		var copied atomic.Int64
		for range 4 {
			all.Go(func() {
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
					time.Sleep(time.Millisecond) // no time goes by where there is no limit
				}
			})
		}
		time.Sleep(10 * time.Second)
		before := copied.Load()
		time.Sleep(10 * time.Second)
		if n := copied.Load() - before; n < 9*minRate || n > 10*minRate+4*64<<10 {
			t.Errorf("%d bytes in 10 s at the floor", n)
		}
		if s := p.State(); s.RateLimit != minRate || s.LatencyRatio < 2.5 || s.LatencyRatio > 3.5 || s.SlowReceiver || s.Throughput < minRate*8/10 {
			t.Errorf("%+v", s)
		}
		if told := p.ReportedRatio(); told < 2.5 {
			t.Errorf("others are told %v", told)
		}
		stop()
		time.Sleep(3 * time.Second)
		if s := p.State(); s.RateLimit != 0 {
			t.Errorf("the clients have gone: %+v", s)
		}
		close(quit)
		all.Wait()
	})
}

// Who waits ends at once when it is to stop; but what it has copied it has copied, and
// whoever comes later waits for that, too.
func TestWaitEnds(t *testing.T) {
	var p Pacer
	at(t, &p, func(t *testing.T) {
		p.mu.Lock()
		p.limit.rate, p.limit.slowLeft = minRate, time.Hour
		p.mu.Unlock()
		began := time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				if err := p.Wait(ctx, 2*minRate); !errors.Is(err, context.Canceled) || time.Since(began) != 300*time.Millisecond {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
			})
		}
		time.Sleep(300 * time.Millisecond)
		cancel()
		all.Wait()
		if err := p.Wait(t.Context(), minRate); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took < 17*time.Second || took > 18*time.Second {
			t.Errorf("17 seconds' worth of bytes were copied, and it went on after %v", took)
		}
	})
}

// A receiver that takes long, or refuses, is brought less; and those are asked for
// their clients to whom something is brought.
func TestReceivers(t *testing.T) {
	var p Pacer
	var asked atomic.Int64
	p.PollReceivers = func(context.Context) float64 { asked.Add(1); return 4 }
	at(t, &p, func(t *testing.T) {
		copied := func(d time.Duration) {
			for until := time.Now().Add(d); time.Now().Before(until); time.Sleep(time.Millisecond) {
				if err := p.Wait(t.Context(), 16<<10); err != nil {
					t.Error(err)
				}
			}
		}
		copied(3*maxInterval + minInterval)
		if s := p.State(); asked.Load() < 3 || s.LatencyRatio != 4 || s.RateLimit == 0 {
			t.Errorf("asked %d times: %+v", asked.Load(), s)
		}
		p.RecordResponse(patience, false)
		copied(maxInterval + minInterval)
		if p.State().SlowReceiver {
			t.Error("a receiver is slow that was not")
		}
		p.RecordResponse(patience+1, false)
		copied(maxInterval + minInterval)
		if !p.State().SlowReceiver {
			t.Error("a receiver is not slow that was")
		}
	})
}

// What was not copied, since a job was paused, does not hold what comes when it goes on.
func TestWhatIsSpared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		p.limit.rate = minRate
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for range 16 {
			if err := p.Wait(ctx, minRate); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			p.Refund(minRate)
		}
		began := time.Now()
		if err := p.Wait(t.Context(), minRate); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > time.Second+time.Millisecond {
			t.Errorf("who comes next waits %v", took)
		}
	})
}

// Lists and backups move no buckets, and are held all the same: what clients wait because of
// them does not become the baseline.
func TestCopyingWithoutAJob(t *testing.T) {
	p := Pacer{Migrating: func() bool { return false }}
	at(t, &p, func(t *testing.T) {
		var latency atomic.Int64
		latency.Store(int64(3 * time.Millisecond))
		defer clients(&p, func() time.Duration { return time.Duration(latency.Load()) })()
		time.Sleep(5 * time.Second)
		latency.Store(int64(9 * time.Millisecond))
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
