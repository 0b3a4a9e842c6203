package disk

import (
	"os"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/workload"
	"unkai/internal/test/testenv"
)

// crashRounds returns how many times a test kills the server.
func crashRounds() int {
	return testenv.BySize(3, 8, 20)
}

// After repeated SIGKILLs under load, every acknowledged write is present and no deleted key
// reappears.
func TestKillUnderLoad(t *testing.T) {
	t.Parallel()
	s := harness.NewServerConfig(t, "disk", "--sync", "always")
	seed := harness.Seed(t)
	r := harness.NewRand(seed, -1)
	p := s.Start(t)
	l := workload.NewPipelines(t, p)
	for round := range crashRounds() {
		l.RunUntil(t, p, seed+uint64(round), int64(50+r.IntN(4000)), func() { p.Kill(t) })
		if r.IntN(3) == 0 {
			// Kill the server again at a random time during startup.
			p = s.StartAsync(t)
			select {
			case <-p.Exited:
			case <-time.After(time.Duration(r.IntN(100)) * time.Millisecond):
			}
			p.Kill(t)
		}
		p = s.Start(t)
		l.CheckServer(t, p)
		if t.Failed() {
			t.Fatalf("in round %d of seed %d", round, seed)
		}
	}
	t.Logf("%d rounds, %d replies, seed %d", crashRounds(), l.CountReplies(), seed)
}

// On SIGTERM or SIGINT under load, the server finishes the requests it accepted, truncates no
// reply, exits with code 0 and loses no write.
func TestStopUnderLoad(t *testing.T) {
	t.Parallel()
	for _, signal := range []os.Signal{syscall.SIGTERM, os.Interrupt} {
		t.Run(signal.String(), func(t *testing.T) {
			harness.ForEachStore(t, func(t *testing.T, store string) {
				s := harness.NewServerConfig(t, store)
				seed := harness.Seed(t)
				p := s.Start(t)
				l := workload.NewPipelines(t, p)
				l.Graceful = true
				for round := range 2 {
					l.RunUntil(t, p, seed+uint64(round), 1000, func() { p.SendSignal(t, signal) })
					if code := p.AwaitExit(t); code != 0 {
						t.Fatalf("exit code %d", code)
					}
					if store == "memory" {
						return // The memory store loses its data on restart
					}
					p = s.Start(t)
					if l.CheckServer(t, p); t.Failed() {
						return
					}
				}
			})
		})
	}
}

// Idle connections do not delay shutdown.
func TestStopWithIdleConnections(t *testing.T) {
	t.Parallel()
	for _, signal := range []os.Signal{syscall.SIGTERM, os.Interrupt} {
		t.Run(signal.String(), func(t *testing.T) {
			harness.ForEachStore(t, func(t *testing.T, store string) {
				p := harness.NewServerConfig(t, store).Start(t)
				conn := harness.Connect(t, p)
				conn.ExpectReply(t, "set k 0 0 1\r\nx\r\n", "STORED")
				// A partial request does not delay it either.
				half := harness.Connect(t, p)
				if _, err := half.Write([]byte("set k 0 0 10\r\nabc")); err != nil {
					t.Fatal(err)
				}
				p.SendSignal(t, signal)
				if code := p.AwaitExit(t); code != 0 {
					t.Fatalf("exit code %d", code)
				}
			})
		})
	}
}

// A graceful restart preserves all data, including CAS uniques.
func TestRestartPreservesItems(t *testing.T) {
	t.Parallel()
	s := harness.NewServerConfig(t, "disk")
	p := s.Start(t)
	conn := harness.Connect(t, p)
	conn.ExpectReply(t, "set k 7 0 1\r\nx\r\nset t 0 1000 1\r\ny\r\nset gone 0 0 1\r\nz\r\ndelete gone\r\nms s 1 T500\r\ns\r\nmd s I\r\nmg s\r\n",
		"STORED\nSTORED\nSTORED\nDELETED\nHD\nHD\nHD X W")
	startTime := time.Now()
	requests := []string{"gets k t gone s\r\n", "mg t t f\r\n", "mg s t f\r\n"}
	var before []string
	for _, request := range requests {
		before = append(before, conn.MustRequest(t, request))
	}
	p.SendSignal(t, syscall.SIGTERM)
	if code := p.AwaitExit(t); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	p = s.Start(t)
	conn = harness.Connect(t, p)
	for i, request := range requests {
		if after := conn.MustRequest(t, request); !harness.IsSameReply(before[i], after, time.Since(startTime)) {
			t.Errorf("%q: got %q before the restart and %q after it", request, before[i], after)
		}
	}
}

// Keys removed by flush_all do not reappear after a crash.
func TestFlushIsDurable(t *testing.T) {
	t.Parallel()
	s := harness.NewServerConfig(t, "disk")
	p := s.Start(t)
	conn := harness.Connect(t, p)
	conn.ExpectReply(t, "set a 0 0 1\r\nx\r\nset b 0 0 1\r\ny\r\nflush_all\r\nset b 0 0 1\r\nz\r\n", "STORED\nSTORED\nOK\nSTORED")
	p.Kill(t)
	p = s.Start(t)
	conn = harness.Connect(t, p)
	conn.ExpectReply(t, "get a b\r\n", "VALUE b 0 1\nz\nEND")
}
