package admission

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// server completes 1,000 operations per second in order, and then takes a fixed time.
type server struct {
	*Gate
	fixed time.Duration

	mu      sync.Mutex
	freeAt  time.Time
	running int
	peak    int
	slowest time.Duration
}

func (s *server) run(b *kv.Batch) {
	n := len(b.Ops) - len(b.Results)
	s.mu.Lock()
	latency := max(time.Until(s.freeAt), 0) + time.Duration(n)*time.Millisecond
	s.freeAt = time.Now().Add(latency)
	s.running += n
	s.peak = max(s.peak, s.running)
	s.slowest = max(s.slowest, latency)
	s.mu.Unlock()
	time.Sleep(latency + s.fixed)
	s.mu.Lock()
	s.running -= n
	s.mu.Unlock()
	for range n {
		b.Results = append(b.Results, kv.Result{Status: kv.OK})
	}
}

// send reports whether all of n copies of op succeeded.
func (s *server) send(c kv.BatchSender, op kv.Op, n int) bool {
	b := &kv.Batch{Ops: slices.Repeat([]kv.Op{op}, n), Sender: c}
	for len(b.Results) < n {
		s.Clients.Run(new(Client), b, 0, s.run)
	}
	return !slices.ContainsFunc(b.Results, func(r kv.Result) bool { return r.Err != nil })
}

type fakeClient struct {
	closesAt time.Time
	isQuiet  bool
}

func (c fakeClient) HasClosed() bool      { return !time.Now().Before(c.closesAt) }
func (c fakeClient) ExpectsReplies() bool { return !c.isQuiet }
func (fakeClient) Host() string           { return "web1" }

// offer sends gets at a fixed rate, and counts those that succeed before their clients give up.
func (s *server) offer(wg *sync.WaitGroup, rate, seconds int, timeout time.Duration) *atomic.Int64 {
	timely := new(atomic.Int64)
	for range seconds * 100 {
		for range rate / 100 {
			c := fakeClient{closesAt: time.Now().Add(timeout)}
			wg.Go(func() {
				if s.send(c, kv.Op{}, 1) && !c.HasClosed() {
					timely.Add(1)
				}
			})
		}
		time.Sleep(10 * time.Millisecond)
	}
	return timely
}

func TestOverloadKeepsCapacityAndEnds(t *testing.T) {
	for _, timeout := range []time.Duration{time.Second, 300 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{Gate: New(Config{})}
			before := s.offer(&wg, 800, 1, timeout)
			s.offer(&wg, 3000, 2, timeout)
			during := s.offer(&wg, 3000, 2, timeout)
			if stats, busiest := s.Stats(), s.BusiestClients(); !stats.IsOverloaded || stats.Rejected == 0 || !slices.Equal(busiest, []string{"web1"}) {
				t.Errorf("got %+v and the clients %q", stats, busiest)
			}
			if !s.IsOverloaded() {
				t.Error("background work does not yield")
			}
			s.offer(&wg, 500, 1, timeout)
			after := s.offer(&wg, 500, 4, timeout)
			wg.Wait()
			if before.Load() != 800 || during.Load() < 1800 || after.Load() != 2000 || s.IsOverloaded() {
				t.Errorf("timeout %v: %d, %d and %d requests were timely; %+v", timeout, before.Load(), during.Load(), after.Load(), s.Stats())
			}
		})
	}
}

func TestStalledLimiterIsOverloaded(t *testing.T) {
	for _, c := range []struct {
		ops         int
		isStreaming bool
	}{{ops: 8}, {ops: 1, isStreaming: true}} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{Gate: New(Config{}), fixed: 10 * time.Second}
			for range 160 / c.ops {
				b := &kv.Batch{Ops: make([]kv.Op, c.ops)}
				wg.Go(func() { s.Clients.Run(&Client{IsStreaming: c.isStreaming}, b, 0, s.run) })
			}
			for second := 1; second < 10; second++ {
				time.Sleep(time.Second)
				if stats := s.Stats(); !stats.IsOverloaded {
					t.Errorf("%+v, second %d: %+v", c, second, stats)
				}
			}
			wg.Wait()
		})
	}
}

func TestPipelinesWaitWhileLightClientsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{})}
		for range 150 {
			wg.Go(func() { s.send(nil, kv.Op{Kind: kv.Set}, 128) })
		}
		timely := s.offer(&wg, 100, 5, time.Second)
		wg.Wait()
		if stats := s.Stats(); stats.Rejected > 0 || timely.Load() != 500 || s.slowest > 500*time.Millisecond {
			t.Errorf("%+v, %d timely gets, and an admitted batch took %v", stats, timely.Load(), s.slowest)
		}
	})
}

func TestOnlyWorkWithoutRepliesOutlivesItsClient(t *testing.T) {
	for _, isQuiet := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := &server{Gate: New(Config{})}
			s.fixed = time.Second
			for range 128 {
				go s.send(nil, kv.Op{}, 1)
			}
			defer time.Sleep(time.Minute)
			synctest.Wait()
			if ran := s.send(fakeClient{isQuiet: isQuiet}, kv.Op{Kind: kv.Set}, 1); ran != isQuiet {
				t.Errorf("quiet: %t, ran: %t", isQuiet, ran)
			}
		})
	}
}

func TestBytesInFlightAreLimited(t *testing.T) {
	megabyte := make([]byte, 1<<20)
	for name, c := range map[string]struct {
		op        kv.Op
		depth     int
		withSmall bool
		maxPeak   int
	}{
		"sets":                       {kv.Op{Kind: kv.Set, Value: megabyte}, 1, false, 3},
		"sets beside small requests": {kv.Op{Kind: kv.Set, Value: megabyte[:100_000]}, 4, true, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{Gate: New(Config{Memory: account.New(32 << 20)})}
			if c.withSmall {
				s.RecordSmallRequest()
			}
			for range 100 {
				wg.Go(func() { s.send(nil, c.op, c.depth) })
				synctest.Wait()
			}
			if wg.Wait(); s.peak > c.maxPeak || s.Stats() != (Stats{}) {
				t.Errorf("%s: %d operations ran at once; %+v", name, s.peak, s.Stats())
			}
		})
	}
}

func TestLongBatchDoesNotDelayLightRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, release := &server{Gate: New(Config{})}, make(chan struct{})
		defer close(release)
		go s.Clients.Run(new(Client), &kv.Batch{Ops: make([]kv.Op, 1000)}, 0, func(*kv.Batch) { <-release })
		synctest.Wait()
		if !s.send(nil, kv.Op{}, 2) {
			t.Error("the gets were rejected")
		}
	})
}

func TestBurstOfLargeValuesOutwaitsRequestTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{Memory: account.New(16 << 20)}), fixed: 200 * time.Millisecond}
		op := kv.Op{Kind: kv.Set, Value: make([]byte, 100_000)}
		for range 300 {
			wg.Go(func() { s.send(nil, op, 1) })
		}
		if wg.Wait(); s.Stats().Rejected > 0 || s.now() < 2*defaultTimeout {
			t.Errorf("%+v after %v", s.Stats(), s.now())
		}
	})
}

func TestHalfClosedClientIsServedWithoutOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{Gate: New(Config{})}
		go s.send(nil, kv.Op{}, 200)
		synctest.Wait()
		if !s.send(fakeClient{}, kv.Op{Kind: kv.Set}, 10) || s.IsOverloaded() {
			t.Errorf("%+v", s.Stats())
		}
	})
}

// A cold gate serves a load below the capacity without a rejection, however slow the disks and links are.
func TestFixedLatencyIsNotOverload(t *testing.T) {
	for _, c := range []struct{ disk, distance time.Duration }{
		{disk: 100 * time.Millisecond},
		{disk: 400 * time.Millisecond},
		{distance: 150 * time.Millisecond},
		{disk: 100 * time.Millisecond, distance: 250 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{fixed: 2*c.disk + 2*c.distance, Gate: New(Config{
				Distance:    func([]byte) time.Duration { return c.distance },
				DiskLatency: func() time.Duration { return c.disk },
			})}
			timely := s.offer(&wg, 900, 5, s.fixed+100*time.Millisecond)
			if wg.Wait(); timely.Load() != 4500 || s.Stats() != (Stats{}) {
				t.Errorf("%v: %d of 4500 requests were timely; %+v", c, timely.Load(), s.Stats())
			}
		})
	}
}

// Clients that retry twice get each reply before their timeout, and the rejections move among them.
func TestPooledClientsAreRejectedInTime(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		var late, starved atomic.Int64
		s := &server{Gate: New(Config{})}
		for i := range 2000 {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * 500 * time.Microsecond)
				c, served := new(Client), 0
				for s.now() < 20*time.Second {
					b, start := &kv.Batch{Ops: make([]kv.Op, 1)}, s.now()
					if s.Clients.Run(c, b, 0, s.run); b.Results[0].Err == nil && start > 5*time.Second {
						served++
					}
					if s.now()-start > time.Second {
						late.Add(1)
					}
					time.Sleep(time.Duration(i%7) * time.Millisecond)
				}
				if served == 0 {
					starved.Add(1)
				}
			})
		}
		if wg.Wait(); late.Load() > 0 || starved.Load() > 200 || s.Stats().Rejected == 0 {
			t.Errorf("%d late replies and %d starved clients; %+v", late.Load(), starved.Load(), s.Stats())
		}
	})
}

func TestBurstOfSmallRequestsWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{})}
		for range 5000 {
			wg.Go(func() { s.send(nil, kv.Op{}, 1) })
		}
		if wg.Wait(); s.Stats().Rejected > 0 {
			t.Errorf("%+v", s.Stats())
		}
	})
}

// A busy process needs time to read a burst, so its requests reach the limiter gradually.
func TestGradualBurstWaits(t *testing.T) {
	for _, c := range []struct {
		requests int
		duration time.Duration
	}{
		{1300, 500 * time.Millisecond},
		{1400, 700 * time.Millisecond},
		{1700, time.Second},
	} {
		for offset := time.Duration(0); offset < trafficPeriod; offset += trafficPeriod / 5 {
			synctest.Test(t, func(t *testing.T) {
				var wg sync.WaitGroup
				s := &server{Gate: New(Config{})}
				time.Sleep(offset)
				for range c.requests {
					wg.Go(func() { s.send(nil, kv.Op{}, 1) })
					time.Sleep(c.duration / time.Duration(c.requests))
				}
				wg.Wait()
				if n := s.Stats().Rejected; n > 0 {
					t.Errorf("%d requests in %v, starting at %v: %d were rejected", c.requests, c.duration, offset, n)
				}
			})
		}
	}
}

// A forwarded request may wait longer than its client does, so a standing queue must not delay all of them.
func TestOverrunForwardedLimiterServesNewestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		var timely atomic.Int64
		s := &server{Gate: New(Config{})}
		forward := func() (isTimely bool) {
			start := time.Now()
			s.Forwarded.Run(new(Client), &kv.Batch{Ops: make([]kv.Op, 1)}, 0, func(b *kv.Batch) {
				s.run(b)
				isTimely = time.Since(start) < time.Second
			})
			return isTimely
		}
		for range 1400 {
			wg.Go(func() { forward() })
		}
		for range 2000 { // At the capacity
			time.Sleep(time.Millisecond)
			wg.Go(func() {
				if forward() {
					timely.Add(1)
				}
			})
		}
		wg.Wait()
		if n := timely.Load(); n < 1000 {
			t.Errorf("%d of 2000 requests ran within a second", n)
		}
	})
}

// Only a process that lacks CPU time paces its listeners and limits its rejections.
func TestLackOfCPULimitsUnproductiveWork(t *testing.T) {
	for _, lacksCPU := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{Gate: New(Config{LacksCPU: func() bool { return lacksCPU }})}
			if s.offer(&wg, 900, 1, time.Minute); s.acceptDelay() > 0 {
				t.Error("a load below the capacity paces the listeners")
			}
			s.offer(&wg, 3000, 2, time.Minute)
			if delay, stats := s.acceptDelay(), s.Stats(); (delay > 0) != lacksCPU || (stats.Rejected < 600) != lacksCPU {
				t.Errorf("lacks CPU: %t, delay %v, %+v", lacksCPU, delay, stats)
			}
			if wg.Wait(); s.acceptDelay() > 0 {
				t.Error("the pacing outlasts the load")
			}
		})
	}
}

func (s *server) acceptDelay() time.Duration {
	delay, _ := s.PaceAccept(false)
	return delay
}

// Pacing keeps the queue short, so it must not end because the queue is short. The waiting clients
// would all connect at once, and the overload would start again.
func TestPacingLastsWhileClientsWaitToConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		var lacksCPU atomic.Bool
		lacksCPU.Store(true)
		s := &server{Gate: New(Config{LacksCPU: lacksCPU.Load})}
		check := func(when string, seconds int, areClientsWaiting, want bool) {
			t.Helper()
			var delay time.Duration
			var isPaced bool
			for range seconds {
				s.offer(&wg, 100, 1, time.Minute)
				delay, isPaced = s.PaceAccept(areClientsWaiting)
			}
			if isPaced != want || delay > 0 {
				t.Errorf("%s: paced %t with a delay of %v", when, isPaced, delay)
			}
		}
		overload := func() {
			s.offer(&wg, 2000, 1, time.Minute)
			if s.acceptDelay() == 0 {
				t.Error("an overload does not delay new connections")
			}
		}
		check("before an overload", 1, true, false)
		overload()
		check("with a short queue and waiting clients", 10, true, true)
		check("without waiting clients", 2, false, false)
		overload()
		lacksCPU.Store(false)
		check("with enough CPU time", 3, true, false)
		wg.Wait()
	})
}

func TestStreamingClientsAreNotRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{})}
		for range 1500 {
			wg.Go(func() {
				for range 3 {
					s.Clients.Run(&Client{IsStreaming: true}, &kv.Batch{Ops: make([]kv.Op, 1)}, 0, s.run)
				}
			})
		}
		if wg.Wait(); s.Stats().Rejected > 0 {
			t.Errorf("%+v", s.Stats())
		}
	})
}

// A connection's buffer may hold only one large value, so a pipeline of them arrives as short batches.
func TestStreamingClientsDoNotDisplaceSmallRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{})}
		set := kv.Op{Kind: kv.Set, Value: make([]byte, 16_000)}
		for range 1000 {
			wg.Go(func() {
				for range 5 {
					s.Clients.Run(&Client{IsStreaming: true}, &kv.Batch{Ops: []kv.Op{set}}, 0, s.run)
				}
			})
		}
		timely := s.offer(&wg, 100, 3, 500*time.Millisecond)
		wg.Wait()
		if stats := s.Stats(); stats.Rejected > 0 || timely.Load() != 300 {
			t.Errorf("%d of 300 gets were timely; %+v", timely.Load(), stats)
		}
	})
}

// A client with one large request streams too. It reconnects after a timeout, as any other client does.
func TestStreamingClientsCausePacing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{LacksCPU: func() bool { return true }})}
		for range 3000 {
			wg.Go(func() { s.Clients.Run(&Client{IsStreaming: true}, &kv.Batch{Ops: make([]kv.Op, 1)}, 0, s.run) })
		}
		time.Sleep(time.Second)
		if delay, isPaced := s.PaceAccept(false); !isPaced || delay == 0 || delay == maxAcceptDelay {
			t.Errorf("paced: %t, with a delay of %v; want a delay that follows the rate of grants", isPaced, delay)
		}
		wg.Wait()
	})
}
