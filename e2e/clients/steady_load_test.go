package clients

import (
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// steadyLoad runs Python and PHP applications that send 500 operations per second to a gateway,
// half of them reads, and counts the results.
type steadyLoad struct {
	apps                         []*scriptApp
	stop                         atomic.Bool
	wg                           sync.WaitGroup
	done, inDoubt, failed, wrong atomic.Int64
	maxLatencyMs                 atomic.Int64 // Since the last reset
}

func startSteadyLoad(c *harness.Cluster, g *harness.Member) *steadyLoad {
	s := new(steadyLoad)
	python, php := testenv.RequireProgram(c.T, "/usr/bin/python3", "python3"), requirePHP(c.T)
	if err := exec.Command(python, "-c", "import pymemcache").Run(); err != nil {
		testenv.SkipOrFailInCI(c.T, "pymemcache is missing (Debian: python3-pymemcache)")
	}
	for i := range 5 {
		s.apps = append(s.apps, startScript(c.T, python, "testdata/steady.py", fmt.Sprint("python", i, "-"), g.Addr),
			startScript(c.T, php, "testdata/steady.php", fmt.Sprint("php", i, "-"), g.Addr))
	}
	for _, app := range s.apps {
		s.wg.Go(func() {
			const batchSize = 50 // One second of operations
			for i := 0; !s.stop.Load(); i += batchSize {
				reply, err := app.runOp("step", i, i+batchSize)
				var results string
				var latencyMs int64
				if err == nil {
					_, err = fmt.Sscan(reply, &results, &latencyMs)
				}
				if err != nil {
					c.T.Errorf("%s: %v", app.p.Name, err)
					return
				}
				s.done.Add(int64(len(results)))
				s.inDoubt.Add(int64(strings.Count(results, "?")))
				s.failed.Add(int64(strings.Count(results, "F") + strings.Count(results, "E")))
				s.wrong.Add(int64(strings.Count(results, "X")))
				for old := s.maxLatencyMs.Load(); latencyMs > old && !s.maxLatencyMs.CompareAndSwap(old, latencyMs); {
					old = s.maxLatencyMs.Load()
				}
			}
		})
	}
	return s
}

var everyNode = flag.Bool("every-node", false, "apply each fault to every node, not just to one")

// Applications behind a gateway keep working while nodes fail, join and leave. No read fails. Only
// writes in flight at a killed or paused node are in doubt: one per application, or two if the
// machine stalls.
func TestApplicationsSurviveNodeFaults(t *testing.T) {
	if !*everyNode {
		harness.RequireIdleMachine(t)
	}
	c := &harness.Cluster{T: t, UseDefaultTimeout: *everyNode}
	c.GrowTo(5)
	s := startSteadyLoad(c, c.StartGateway(c.Members[0].Peer))
	runPhase := func(phase string, injectFaults func()) {
		done, inDoubt, failed := s.done.Load(), s.inDoubt.Load(), s.failed.Load()
		s.maxLatencyMs.Store(0)
		injectFaults()
		harness.Pause(1500 * time.Millisecond) // The applications report once per second
		t.Logf("%s: %d operations, %d in doubt, %d failed, the longest took %d ms", phase,
			s.done.Load()-done, s.inDoubt.Load()-inDoubt, s.failed.Load()-failed, s.maxLatencyMs.Load())
		if n := s.inDoubt.Load() - inDoubt; n > 2*int64(len(s.apps)) {
			t.Errorf("%s: %d changes are in doubt", phase, n)
		}
	}
	harness.Eventually(t, "the applications have started", func() error {
		if s.done.Load() == 0 {
			return errors.New("no operations yet")
		}
		return nil
	})
	rounds := 1
	if *everyNode {
		rounds = len(c.Members)
	}
	for n := range rounds {
		killed, paused, restarted := n, (n+1)%5, (n+2)%5
		runPhase("a node is killed", func() {
			c.Members[killed].Kill(t)
			c.StartNode(killed, c.Members[paused].Peer)
			c.AwaitStable(5)
		})
		runPhase("a node is paused", func() {
			c.Members[paused].SendSignal(t, syscall.SIGSTOP)
			harness.Pause(3 * time.Second)
			c.Members[paused].SendSignal(t, syscall.SIGCONT)
			c.AwaitStable(5)
		})
		runPhase("a node is restarted", func() {
			c.Members[restarted].SendSignal(t, syscall.SIGTERM)
			c.Members[restarted].AwaitExit(t)
			c.StartNode(restarted, c.Members[paused].Peer)
			c.AwaitStable(5)
		})
	}
	for range rounds {
		runPhase("a node joins", func() { c.GrowTo(6) })
		runPhase("a node leaves", func() {
			c.ChangeCluster(c.Members[1], "detach", c.Members[0].Peer, "--yes", "--wait")
			c.Members = c.Members[1:]
			c.AwaitStable(5)
		})
	}
	s.stop.Store(true)
	s.wg.Wait()
	t.Logf("%d operations, %d in doubt", s.done.Load(), s.inDoubt.Load())
	if s.failed.Load() > 0 || s.wrong.Load() > 0 {
		t.Errorf("%d operations failed, and %d reads returned a wrong value", s.failed.Load(), s.wrong.Load())
		for _, app := range s.apps {
			t.Logf("%s: %s", app.p.Name, app.p.Output)
		}
	}
}
