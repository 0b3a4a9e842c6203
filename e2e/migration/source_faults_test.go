package migration

import (
	"bytes"
	"errors"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

func (s *source) awaitInfo(t *testing.T, phrase string) {
	t.Helper()
	harness.Eventually(t, "INFO has "+phrase, func() error {
		if info := s.Do("INFO"); !strings.Contains(info, phrase) {
			return errors.New(info)
		}
		return nil
	})
}

// replicate makes s a replica, and waits until it has the primary's keys.
func (s *source) replicate(t *testing.T, primary *source) {
	host, port, _ := net.SplitHostPort(primary.addr)
	s.Want("REPLICAOF "+host+" "+port, "+OK")
	s.awaitInfo(t, "master_link_status:up")
}

// promote does what Sentinel does first. The old primary keeps its role.
func (s *source) promote(t *testing.T, old *source) {
	s.Want("REPLICAOF NO ONE", "+OK")
	old.awaitInfo(t, "connected_slaves:0")
}

func (s *source) restart(t *testing.T) {
	s.process.Kill(t)
	s.start(t)
}

// confirm returns the flags with which an operator accepts the source's current run.
func (s *source) confirm(t *testing.T, flags ...string) []string {
	t.Helper()
	p := harness.StartProcess(t, "check", harness.BinaryPath(t), "import", "redis", s.addr, "--check")
	p.AwaitExit(t)
	run := regexp.MustCompile(`\w{8}-\w{8}-\w{8}`).FindString(p.Output.String())
	return append(flags, "--yes", "--source-run", run)
}

func TestFailoverStopsTheImport(t *testing.T) {
	t.Parallel()
	forEachSource(t, func(t *testing.T, program string) {
		from, replica, to := startSource(t, program), startSource(t, program), startTarget(t)
		from.Want("SET stock 100", "+OK")
		replica.replicate(t, from)
		f := startFollower(t, from.addr, to).await(t, "caught up")
		f.SendSignal(t, syscall.SIGSTOP)
		replica.promote(t, from)
		replica.Want("DECRBY stock 20", ":80")
		f.SendSignal(t, syscall.SIGTERM)
		f.SendSignal(t, syscall.SIGCONT)
		f.expectExit(t, 1, "failover")

		// A command that starts after the promotion sees no change.
		startFollower(t, from.addr, to, "--yes").expectExit(t, 1, "lost its replicas", "--source-run")
		to.run(t, 1, "import redis "+from.addr, "lost its replicas")
		to.run(t, 1, "import redis --check "+from.addr, "lost its replicas")

		startFollower(t, replica.addr, to, replica.confirm(t)...).await(t, "caught up").cutOver(t, 0)
		to.Want("GET stock", `$"80"`)
		// The operator knows that the replica was removed on purpose.
		startFollower(t, from.addr, to, from.confirm(t)...).await(t, "caught up").cutOver(t, 0)
	})
}

// Behind a network partition, the primary still lists a replica that has been promoted.
func TestCutoverNeedsToHearFromEachReplica(t *testing.T) {
	t.Parallel()
	from, replica, to := startRedis(t), startRedis(t), startTarget(t)
	replica.replicate(t, from)
	from.Want("SET stock 100; WAIT 1 0", ":1")
	f := startFollower(t, from.addr, to).await(t, "caught up")
	replica.process.SendSignal(t, syscall.SIGSTOP)
	f.cutOver(t, 1, "does not respond")
	to.run(t, 1, "import redis --check "+from.addr, "does not respond")
	to.run(t, 1, "import redis "+from.addr, "does not respond")
}

func TestRestartFromAnOlderSnapshotRevertsNothing(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET a 1 b 1 c 1 stock 100 session 1; SAVE", "+OK")
	flags := from.confirm(t)
	f := startFollower(t, from.addr, to, flags...).await(t, "caught up")
	from.Want("DEL session; MSET stock 99 order 1", "+OK")
	const read, newest = "MGET stock order session", `*[ $"99" $"1" $nil ]`
	awaitReply(t, to.addr, read, newest)
	from.restart(t)
	_ = f.Signal(syscall.SIGTERM) // It may have exited
	f.expectExit(t, 1, "has restarted")

	// A service manager repeats the command, with whatever flags it had.
	startFollower(t, from.addr, to, flags...).expectExit(t, 1, "has restarted")
	startFollower(t, from.addr, to, "--yes", "--overwrite", "--allow-shrink").expectExit(t, 2,
		"only the source has: session", "overwrites 1 key of Unkai: stock", "only Unkai has: order", "--source-run")
	to.Want(read, newest)

	startFollower(t, from.addr, to, from.confirm(t)...).await(t, "caught up").cutOver(t, 0)
	expectEqual(t, from.addr, to.addr)
}

// Each fault happens before one request of an import. Unkai starts with the newest keys, and must keep them.
func TestImportSurvivesOrRefusesAFaultAtAnyStep(t *testing.T) {
	t.Parallel()
	const older, newer = "MSET a 1 b 1 stock 100", "MSET stock 99 order 1"
	for name, test := range map[string]struct {
		isSurvived bool
		prepare    func(t *testing.T, from, other *source)
		inject     func(t *testing.T, from, other *source)
	}{
		"restart": {inject: func(t *testing.T, from, _ *source) { from.restart(t) }},
		"promotion of a replica": {
			prepare: func(t *testing.T, from, other *source) { other.replicate(t, from) },
			inject:  func(t *testing.T, from, other *source) { other.promote(t, from) },
		},
		"demotion": {
			prepare: func(_ *testing.T, _, other *source) { other.Want(older, "+OK") },
			inject:  func(t *testing.T, from, other *source) { from.replicate(t, other) },
		},
		"pause": {
			isSurvived: true,
			inject:     func(_ *testing.T, from, _ *source) { from.Want("CLIENT PAUSE 200", "+OK") },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			to, other := startTarget(t), startRedis(t)
			to.Want("SET a 1; SET b 1; SET stock 99; SET order 1", "+OK")
			stride, r := testenv.BySize(17, 4, 1), harness.NewRand(harness.Seed(t), len(name))
			for _, flag := range []string{"--follow", "--follow=false"} {
				for step, isReached := r.IntN(stride), true; isReached; step += stride {
					from := startRedis(t)
					from.Want(older+"; SAVE; "+newer, "+OK")
					if test.prepare != nil {
						test.prepare(t, from, other)
					}
					var p *harness.Process
					p, isReached = importWithFault(t, from, to, flag, step, func() { test.inject(t, from, other) })
					if code := p.AwaitExit(t); (code == 0) != (test.isSurvived || !isReached) {
						t.Fatalf("%s, step %d: exit code %d:\n%s", flag, step, code, p.Output)
					}
					to.Want("MGET a b stock order", `*[ $"1" $"1" $"99" $"1" ]`)
					from.process.Kill(t)
				}
			}
		})
	}
}

// importWithFault calls inject before the import's request with the given number, and reports whether there is one.
// A follower starts its cutover as soon as it scans.
func importWithFault(
	t *testing.T, from *source, to *target, flag string, step int, inject func(),
) (p *harness.Process, isReached bool) {
	var requests atomic.Int64
	scanning, reached, injected := make(chan struct{}), make(chan struct{}), make(chan struct{})
	defer close(injected)
	reportScan := sync.OnceFunc(func() { close(scanning) })
	relay := startRelayOfRequests(t, from.addr, func(request []byte) {
		if flag == "--follow" && bytes.Contains(request, []byte("SCAN")) {
			reportScan()
		}
		// The last request of an import reads the statistics. The result is decided by then.
		if !bytes.Contains(request, []byte("commandstats")) && requests.Add(1) == int64(step+1) {
			close(reached)
			<-injected
		}
	}, bytes.Clone)
	p = harness.StartProcess(t, "import", harness.BinaryPath(t),
		"import", "redis", "redis://"+relay+"/0", flag, "--yes", "--endpoint", to.node.Addr)
	go func() {
		select {
		case <-scanning:
			_ = p.Signal(syscall.SIGTERM) // The caller checks the exit code
		case <-p.Exited:
		}
	}()
	select {
	case <-reached:
		inject()
		return p, true
	case <-p.Exited:
		return p, false
	}
}

func TestCutoverEndsIfTheSourceStaysPaused(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	f := startFollower(t, from.addr, to).await(t, "caught up")
	from.process.SendSignal(t, syscall.SIGSTOP)
	f.cutOver(t, 1, "no progress")
}

func TestImportOfAPausedSourceIgnoresExpiredKeys(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t, "--enable-debug-command", "yes"), startTarget(t)
	from.Want("DEBUG SET-ACTIVE-EXPIRE 0; SET kept 1; SET expired 1 PX 1; CLIENT PAUSE 600000 WRITE", "+OK")
	awaitReply(t, from.addr, "EXISTS expired", ":0")
	from.Want("DBSIZE", ":2")
	to.run(t, 0, "import redis "+from.addr, "stored 1 key")
	startFollower(t, from.addr, to).await(t, "caught up").cutOver(t, 0)
}
