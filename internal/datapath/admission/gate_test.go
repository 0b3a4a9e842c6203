package admission

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
)

// server completes 1,000 operations per second in order, and then takes a fixed time.
type server struct {
	*Gate
	fixed time.Duration
	value []byte

	mu      sync.Mutex
	freeAt  time.Time
	running int
	peak    int
	slowest time.Duration
}

func (s *server) run(b *unkai.Batch) {
	n := len(b.Ops) - len(b.Results)
	s.RecordValue(len(s.value))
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
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: unkai.Item{Value: s.value}})
	}
}

// send reports whether all of n copies of op succeeded.
func (s *server) send(c unkai.BatchSender, op unkai.Op, n int) bool {
	b := &unkai.Batch{Ops: slices.Repeat([]unkai.Op{op}, n), Sender: c}
	for len(b.Results) < n {
		s.Clients.Run(b, 0, s.run)
	}
	return !slices.ContainsFunc(b.Results, func(r unkai.Result) bool { return r.Err != nil })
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
				if s.send(c, unkai.Op{}, 1) && !c.HasClosed() {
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
			if s.AcceptDelay(false) == 0 || s.YieldTime(time.Millisecond) == 0 {
				t.Error("new connections and background work do not yield")
			}
			s.offer(&wg, 500, 1, timeout)
			after := s.offer(&wg, 500, 4, timeout)
			wg.Wait()
			if before.Load() != 800 || during.Load() < 1800 || after.Load() != 2000 || s.YieldTime(time.Second)+s.AcceptDelay(true) > 0 {
				t.Errorf("timeout %v: %d, %d and %d requests were timely; %+v", timeout, before.Load(), during.Load(), after.Load(), s.Stats())
			}
		})
	}
}

func TestStalledLaneIsOverloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{}), fixed: 10 * time.Second}
		for range 20 {
			wg.Go(func() { s.send(nil, unkai.Op{Kind: unkai.Set}, 8) })
		}
		for second := 1; second < 10; second++ {
			time.Sleep(time.Second)
			if stats := s.Stats(); !stats.IsOverloaded {
				t.Errorf("second %d: %+v", second, stats)
			}
		}
		wg.Wait()
	})
}

func TestPipelinesWaitWhileLightClientsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{})}
		for range 150 {
			wg.Go(func() { s.send(nil, unkai.Op{Kind: unkai.Set}, 128) })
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
				go s.send(nil, unkai.Op{}, 1)
			}
			defer time.Sleep(time.Minute)
			synctest.Wait()
			if ran := s.send(fakeClient{isQuiet: isQuiet}, unkai.Op{Kind: unkai.Set}, 1); ran != isQuiet {
				t.Errorf("quiet: %t, ran: %t", isQuiet, ran)
			}
		})
	}
}

// Distance is known in advance. The latency of slow disks is learned.
func TestFixedLatencyIsNotOverload(t *testing.T) {
	for _, distance := range []time.Duration{0, 150 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{Gate: New(Config{Distance: func([]byte) time.Duration { return distance }}), fixed: 300 * time.Millisecond}
			if distance == 0 {
				s.offer(&wg, 700, 8, time.Second)
			}
			timely := s.offer(&wg, 700, 3, time.Second)
			if wg.Wait(); timely.Load() != 2100 {
				t.Errorf("distance %v: %d of 2100 requests were timely", distance, timely.Load())
			}
		})
	}
}

func TestLongerTimeoutAllowsSlowerDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{Timeout: 5 * time.Second}), fixed: 800 * time.Millisecond}
		s.offer(&wg, 300, 40, 2*time.Second)
		timely := s.offer(&wg, 300, 3, 2*time.Second)
		wg.Wait()
		if timely.Load() != 900 {
			t.Errorf("%d of 900 requests were timely", timely.Load())
		}
	})
}

func TestBytesInFlightAreLimited(t *testing.T) {
	megabyte := make([]byte, 1<<20)
	for name, c := range map[string]struct {
		op        unkai.Op
		depth     int
		withSmall bool
		maxPeak   int
	}{
		"gets":                       {unkai.Op{}, 1, false, 5},
		"sets":                       {unkai.Op{Kind: unkai.Set, Value: megabyte}, 1, false, 3},
		"sets beside small requests": {unkai.Op{Kind: unkai.Set, Value: megabyte[:100_000]}, 4, true, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{Gate: New(Config{BufferBytes: 32 << 20}), value: megabyte}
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
		go s.Clients.Run(&unkai.Batch{Ops: make([]unkai.Op, 1000)}, 0, func(*unkai.Batch) { <-release })
		synctest.Wait()
		if !s.send(nil, unkai.Op{}, 2) {
			t.Error("the gets were rejected")
		}
	})
}

func TestBurstOfLargeValuesOutwaitsRequestTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		s := &server{Gate: New(Config{BufferBytes: 16 << 20}), fixed: 200 * time.Millisecond}
		op := unkai.Op{Kind: unkai.Set, Value: make([]byte, 100_000)}
		for range 300 {
			wg.Go(func() { s.send(nil, op, 1) })
		}
		if wg.Wait(); s.Stats().Rejected > 0 || s.now() < 2*defaultTimeout {
			t.Errorf("%+v after %v", s.Stats(), s.now())
		}
	})
}

// holdSlices starts n copies of a batch that run until the test ends.
func (s *server) holdSlices(t *testing.T, n int, ops []unkai.Op) {
	for range n {
		go s.Clients.Run(&unkai.Batch{Ops: ops}, 0, func(*unkai.Batch) { <-t.Context().Done() })
	}
	synctest.Wait()
}

func TestBulkWritersDoNotProlongPacing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{Gate: New(Config{})}
		s.RecordSmallRequest()
		s.holdSlices(t, 6, slices.Repeat([]unkai.Op{{Kind: unkai.Set, Value: make([]byte, 100_000)}}, 8))
		if delay := s.AcceptDelay(true); delay > 0 || s.Stats().Waiting == 0 {
			t.Errorf("a delay of %v with %+v", delay, s.Stats())
		}
	})
}

func TestHalfClosedClientIsServedWithoutOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{Gate: New(Config{})}
		go s.send(nil, unkai.Op{}, 200)
		synctest.Wait()
		if !s.send(fakeClient{}, unkai.Op{Kind: unkai.Set}, 10) || s.IsOverloaded() {
			t.Errorf("%+v", s.Stats())
		}
	})
}

func TestOneLargeValueSplitsMultiGetOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{Gate: New(Config{}), fixed: time.Minute}
		s.RecordValue(1 << 20)
		s.send(nil, unkai.Op{}, 1000)
		if trips := int(s.now() / s.fixed); trips > 2 {
			t.Errorf("%d round trips", trips)
		}
	})
}

// No quota limits these reads, so small values must not hide the large ones among them.
func TestUnboundedReadsCountAsLargestRecentValue(t *testing.T) {
	t.Run("gat", func(t *testing.T) { testUnboundedRead(t, unkai.Op{Retouch: true}) })
	t.Run("always-writable", func(t *testing.T) { testUnboundedRead(t, unkai.Op{Key: []byte("cart")}) })
}

func testUnboundedRead(t *testing.T, op unkai.Op) {
	isEventual := func(key []byte) bool { return string(key) == "cart" }
	for _, isQueued := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var wg sync.WaitGroup
			s := &server{Gate: New(Config{BufferBytes: 32 << 20, IsEventual: isEventual})}
			release := make(chan struct{})
			go s.Clients.Run(&unkai.Batch{Ops: make([]unkai.Op, 200)}, 0, func(b *unkai.Batch) {
				<-release
				s.RecordValue(1 << 20)
				b.Results = make([]unkai.Result, len(b.Ops))
			})
			if !isQueued {
				close(release)
			}
			synctest.Wait()
			for range 20 {
				wg.Go(func() { s.send(nil, op, 16) })
			}
			if synctest.Wait(); isQueued {
				close(release)
			}
			if wg.Wait(); s.peak > 12 || s.Stats().Rejected > 0 {
				t.Errorf("queued: %t: %d reads ran at once; %+v", isQueued, s.peak, s.Stats())
			}
		})
	}
}

func TestWaitingGatsDoNotDelayGets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{Gate: New(Config{BufferBytes: 32 << 20})}
		s.RecordValue(1 << 20)
		s.send(nil, unkai.Op{}, 1000) // Small values
		s.holdSlices(t, 20, []unkai.Op{{Retouch: true}})
		if !s.send(nil, unkai.Op{}, 1) || s.Stats().Waiting == 0 {
			t.Errorf("%+v", s.Stats())
		}
	})
}

// A slow disk returns no value before the gate has admitted all reads.
func TestGateLooksUpSizesOfUnboundedReads(t *testing.T) {
	for size, want := range map[int]int64{1 << 20: 6, 100: 100} {
		synctest.Test(t, func(t *testing.T) {
			g := New(Config{BufferBytes: 32 << 20, StoredSize: func([]byte) int {
				time.Sleep(time.Millisecond)
				return size
			}})
			var wg sync.WaitGroup
			var started atomic.Int64
			release := make(chan struct{})
			run := func(b *unkai.Batch) {
				started.Add(int64(len(b.Ops)))
				<-release
				b.Results = make([]unkai.Result, len(b.Ops))
			}
			for range 50 {
				wg.Go(func() {
					b := &unkai.Batch{Ops: []unkai.Op{{Retouch: true}, {Retouch: true}}}
					for len(b.Results) == 0 {
						g.Forwarded.Run(b, 0, run)
					}
				})
				synctest.Wait()
			}
			if time.Sleep(100 * time.Millisecond); started.Load() != want {
				t.Errorf("%d reads of %d bytes have started, want %d", started.Load(), size, want)
			}
			close(release)
			if wg.Wait(); g.Stats() != (Stats{}) {
				t.Errorf("got %+v", g.Stats())
			}
		})
	}
}

// The siblings of an always-writable key can exceed the limit on a value many times.
func TestIdleGateLooksUpSizesOfMultiGet(t *testing.T) {
	var lookups []string
	s := &server{Gate: New(Config{
		BufferBytes: 64 << 20,
		IsEventual:  func(key []byte) bool { return string(key) == "cart" },
		StoredSize: func(key []byte) int {
			lookups = append(lookups, string(key))
			return 16 << 20
		},
	})}
	b := &unkai.Batch{Ops: slices.Repeat([]unkai.Op{{Key: []byte("cart")}, {Key: []byte("strong")}}, 4)}
	for len(b.Results) == 0 {
		s.Clients.Run(b, 0, s.run)
	}
	if len(b.Results) != 1 || slices.Contains(lookups, "strong") {
		t.Errorf("%d reads ran at once, after lookups of %q", len(b.Results), lookups)
	}
}
