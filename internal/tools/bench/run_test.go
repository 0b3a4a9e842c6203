package bench

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// forEachDriver runs a test with the system's default driver and with goroutineDriver.
func forEachDriver(t *testing.T, test func(t *testing.T, l Workload)) {
	for name, goroutines := range map[string]bool{"system": false, "goroutines": true} {
		t.Run(name, func(t *testing.T) {
			l := DefaultWorkload()
			l.disableEpoll = goroutines
			l.redialTimeout = time.Minute
			l.Connections, l.Workers, l.Keys, l.Timeout = 5, 2, 100, time.Minute
			l.Duration, l.Operations, l.Verify = 0, 2000, true
			test(t, l)
		})
	}
}

func runWorkload(t *testing.T, f *fakeServer, l Workload) *Report {
	t.Helper()
	l.Endpoints = []string{f.start(t)}
	r, err := Run(t.Context(), l)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestClosedLoopCountsExactly(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		for _, protocol := range []string{ProtocolText, ProtocolMeta} {
			for _, pipeline := range []int{1, 7} {
				l.Protocol, l.Pipeline, l.MinValueLen, l.MaxValueLen = protocol, pipeline, 0, 300
				f := newFakeServer()
				r := runWorkload(t, f, l)
				if r.Failed() || r.Operations != 2000 || r.Gets+r.Sets != 2000 || r.Misses != 0 || r.Loop != "closed" {
					t.Fatalf("%s, %d pipelined: %+v", protocol, pipeline, r)
				}
				if f.requestCount() != 2100 || r.Responses != 2000 {
					t.Errorf("the server got %d requests, want 100 + 2000; the report has %d responses", f.requestCount(), r.Responses)
				}
				all := r.Latency["all"]
				if all.Count != 2000 || r.Latency["get"].Count != r.Gets || !(0 < all.Min && all.Min <= all.P50 && all.P50 <= all.P99 && all.P99 <= all.Max) {
					t.Errorf("latency: %+v", all)
				}
			}
		}
	})
}

func TestLargeValuesBothWays(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		// The batches exceed the socket buffers in both directions.
		l.MinValueLen, l.MaxValueLen, l.Keys, l.Pipeline, l.ReadPercent, l.Operations = 1<<20, 1<<20, 4, 16, 50, 64
		l.Connections = 2
		if r := runWorkload(t, newFakeServer(), l); r.Failed() || r.Operations != 64 {
			t.Fatalf("%+v", r)
		}
	})
}

func TestMissesAreNotErrors(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		l.Preload, l.ReadPercent = false, 100
		if r := runWorkload(t, newFakeServer(), l); r.Failed() || r.Misses != 2000 || r.Operations != 2000 {
			t.Fatalf("%+v", r)
		}
	})
}

func TestWrongValuesAreDetected(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		l.ReadPercent = 100
		f.override = func(n int, command, key string) string {
			if n%100 != 0 || command != "get" {
				return ""
			}
			other := f.items["key:00"]
			if key == "key:00" {
				other = f.items["key:01"]
			}
			return fmt.Sprintf("VALUE %s 0 %d\r\n%s\r\nEND\r\n", key, len(other), other)
		}
		if r := runWorkload(t, f, l); !r.Failed() || r.WrongValues != 20 || r.Operations != 1980 || r.Errors != 0 {
			t.Fatalf("%d wrong of %d: %+v", r.WrongValues, r.Operations, r)
		}
	})
}

func TestErrorsAreCountedByText(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.override = func(n int, _, _ string) string {
			switch {
			case n > 100 && n%10 == 0:
				return "SERVER_ERROR busy\r\n"
			case n > 100 && n%100 == 1:
				return fmt.Sprintf("SERVER_ERROR number %d\r\n", n)
			}
			return ""
		}
		l.Operations = 20_000
		r := runWorkload(t, f, l)
		if r.ErrorsByText["SERVER_ERROR busy"] != 2000 || r.Errors != 2200 || r.Operations != 17_800 || !r.Failed() {
			t.Fatalf("%+v", r)
		}
		if len(r.ErrorsByText) > 2*(maxErrorTexts+1) || r.ErrorsByText[otherErrors] == 0 {
			t.Errorf("%d texts, %d others", len(r.ErrorsByText), r.ErrorsByText[otherErrors])
		}
	})
}

func TestLostConnectionIsCounted(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.override = func(n int, _, _ string) string {
			if n == 500 {
				return hangUp
			}
			return ""
		}
		r := runWorkload(t, f, l)
		if r.ConnectionsLost != 1 || r.Errors != 1 || r.Operations == 0 || !strings.Contains(fmt.Sprint(r.ErrorsByText), "connection lost: ") {
			t.Fatalf("%+v", r)
		}
	})
}

// A server closes the connection when a read fails.
func TestRunReconnectsAfterFailedReads(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.override = func(n int, command, _ string) string {
			if n%50 == 0 && n > 100 && command == "get" {
				return hangUp
			}
			return ""
		}
		r := runWorkload(t, f, l)
		if r.ConnectionsLost < 6 || r.Errors < r.ConnectionsLost || r.Operations+r.Errors != l.Operations {
			t.Fatalf("%+v", r)
		}
	})
}

func TestWrongProtocolFailsAllConnections(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.override = func(n int, _, _ string) string {
			if n > 100 {
				return "HTTP/1.1 400 Bad Request\r\n"
			}
			return ""
		}
		r := runWorkload(t, f, l)
		if r.ConnectionsLost != 5 || r.Operations != 0 || !r.Failed() {
			t.Fatalf("%+v", r)
		}
	})
}

func TestReplyTimeout(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.override = func(n int, command, _ string) string {
			if command == "get" {
				return "VALUE" // An incomplete reply
			}
			return ""
		}
		l.Preload, l.ReadPercent, l.Endpoints = false, 100, []string{f.start(t)}
		l.Timeout = 200 * time.Millisecond
		r, err := Run(t.Context(), l)
		for err != nil && l.Timeout < time.Minute { // The timeout also limits dials, which a busy machine delays.
			l.Timeout *= 2
			r, err = Run(t.Context(), l)
		}
		if err != nil || r.ErrorsByText["connection lost: timed out waiting for a reply"] != 5 {
			t.Fatalf("%v: %+v", err, r)
		}
	})
}

func TestRunFailsWithoutAListener(t *testing.T) {
	load := DefaultWorkload()
	load.Endpoints = []string{testenv.RefusingAddr(t)}
	if _, err := Run(t.Context(), load); err == nil || !strings.Contains(err.Error(), "connection 1: ") {
		t.Fatalf("got %v", err)
	}
}

func TestRejectedPreloadFailsRun(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.override = func(n int, _, _ string) string {
			if n > 90 {
				return "SERVER_ERROR out of memory storing object\r\n"
			}
			return ""
		}
		l.Workers, l.Endpoints = 1, []string{f.start(t)}
		_, err := Run(t.Context(), l)
		if err == nil || err.Error() != "preload: 10 of 100 keys: SERVER_ERROR out of memory storing object" {
			t.Fatalf("got %v", err)
		}
	})
}

func TestInterruptedRunReturnsPartialReport(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		f := newFakeServer()
		f.onRequest = func(n int) {
			if n == 1000 {
				cancel()
			}
		}
		l.Operations, l.Duration, l.Endpoints = 0, time.Hour, []string{f.start(t)}
		r, err := Run(ctx, l)
		if err != nil || !r.Interrupted || r.Operations < 800 || r.Errors != 0 {
			t.Fatalf("%v: %+v", err, r)
		}
	})
}

func TestInterruptedOpenLoopReturnsPartialReport(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		f := newFakeServer()
		f.onRequest = func(n int) {
			if n == 300 {
				cancel()
			}
		}
		l.Rate, l.Operations, l.Duration, l.Endpoints = 2000, 0, time.Hour, []string{f.start(t)}
		r, err := Run(ctx, l)
		if err != nil || !r.Interrupted || r.Operations < 100 {
			t.Fatalf("%v: %+v", err, r)
		}
	})
}

// The server stalls once for 300 of 1000 ms. Measuring from the send time would show only one slow
// request per connection (coordinated omission). The report must include every delayed request.
func TestOpenLoopLatencyIncludesQueueing(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	const stall, rate = 300 * time.Millisecond, 1000
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.onRequest = func(n int) {
			if n == 200 {
				time.Sleep(stall)
			}
		}
		l.Rate, l.Operations, l.Duration, l.Connections, l.Workers = rate, 0, time.Second, 2, 1
		r := runWorkload(t, f, l)
		all := r.Latency["all"]
		if r.Failed() || r.Operations != rate || r.Loop != "open" {
			t.Fatalf("%+v", r)
		}
		// 30 % were due during the stall and waited from 300 to 0 ms.
		if quarter := toMicros(int64(stall)) / 4; all.P90 < quarter*2 || all.P99 < quarter*3 || all.Max < quarter*4 {
			t.Errorf("the stall does not show: %+v", all)
		}
	})
}

func TestOpenLoopReportsUnsentRequests(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		f := newFakeServer()
		f.onRequest = func(int) { time.Sleep(time.Millisecond) } // At most 1000 requests per second
		l.Rate, l.Operations, l.Duration = 20_000, 0, 300*time.Millisecond
		l.Connections, l.Endpoints = 2, []string{f.start(t)}
		run, err := newRunner(t.Context(), &l)
		if err != nil {
			t.Fatal(err)
		}
		defer run.close()
		// A run keeps sending for Timeout after its duration. Timeout must outlast a stall of the machine,
		// so the test sets an earlier deadline.
		sched := newSchedule(&l, run.clock())
		sched.sendDeadline = sched.end
		if err := run.runPhase(t.Context(), sched); err != nil {
			t.Fatal(err)
		}
		r := run.buildReport(sched, 0)
		if r.Unsent == 0 || r.Operations+r.Unsent != 6000 || !r.Failed() {
			t.Fatalf("%d done, %d unsent, want 6000 together: %+v", r.Operations, r.Unsent, r)
		}
	})
}

func TestWarmUpIsNotMeasured(t *testing.T) {
	forEachDriver(t, func(t *testing.T, l Workload) {
		l.Operations = 500
		// On a busy machine, a short warm-up can end before its first request.
		for l.WarmUp = 20 * time.Millisecond; l.WarmUp < time.Minute; l.WarmUp *= 2 {
			f := newFakeServer()
			r := runWorkload(t, f, l)
			if r.Operations != 500 || r.Responses != int64(f.requestCount()-100) {
				t.Fatalf("%d operations, %d requests, %d responses", r.Operations, f.requestCount(), r.Responses)
			}
			if r.Responses > r.Operations {
				return
			}
		}
		t.Fatal("no warm-up sent a request")
	})
}

func TestSeveralEndpoints(t *testing.T) {
	f, g := newFakeServer(), newFakeServer()
	l := DefaultWorkload()
	l.Endpoints = []string{f.start(t), g.start(t)}
	l.Connections, l.Preload, l.Operations, l.Duration = 4, false, 1000, 0
	if _, err := Run(t.Context(), l); err != nil || f.requestCount() == 0 || g.requestCount() == 0 || f.requestCount()+g.requestCount() != 1000 {
		t.Fatalf("the servers got %d and %d requests: %v", f.requestCount(), g.requestCount(), err)
	}
}

func TestProgress(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	f := newFakeServer()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	l := DefaultWorkload()
	l.Endpoints, l.Connections, l.Keys, l.Duration = []string{f.start(t)}, 2, 10, time.Hour
	var seen []Progress
	l.OnProgress = func(p Progress) {
		if p.Operations == 0 || len(seen) > 0 && p.Operations == seen[len(seen)-1].Operations {
			return // No progress, because the machine stalled
		}
		if seen = append(seen, p); len(seen) == 2 {
			cancel()
		}
	}
	r, err := Run(ctx, l)
	if err != nil || len(seen) != 2 || seen[0].Throughput <= 0 || seen[0].MeanLatency <= 0 ||
		seen[1].Operations <= seen[0].Operations || r.Operations < seen[1].Operations {
		t.Fatalf("%v: %+v, report %+v", err, seen, r)
	}
}

func TestMemcached(t *testing.T) {
	path := testenv.RequireProgram(t, "memcached", "memcached")
	srv, err := startServer(t.Context(), MemcachedSpec("memcached", path), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := srv.stop(); err != nil {
			t.Error(err)
		}
	}()
	forEachDriver(t, func(t *testing.T, l Workload) {
		for _, protocol := range []string{ProtocolText, ProtocolMeta} {
			l.Protocol, l.Pipeline, l.MaxValueLen, l.Distribution = protocol, 16, 5000, Zipf
			l.Endpoints = []string{srv.Listen}
			r, err := Run(t.Context(), l)
			if err != nil || r.Failed() || r.Misses > 0 || r.Operations != 2000 {
				t.Fatalf("%v: %+v", err, r)
			}
		}
	})
}
