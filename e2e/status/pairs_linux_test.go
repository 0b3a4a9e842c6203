package status

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

const (
	// maxHiddenErrors is how long clients may see errors while the status is healthy.
	maxHiddenErrors = 15 * time.Second
	// faultDuration leaves time for errors that start late.
	faultDuration = maxHiddenErrors + 7*time.Second
	// settleTime is how long the nodes may take to notice that keys are readable again.
	settleTime = 5 * time.Second
)

// The test knows nothing about the effect of a fault. It judges the status and the alerts by what the clients have
// seen, and the headline by what it has injected.
// UNKAI_E2E_PAIRS sets the number of pairs.
func TestStatusUnderRandomPairsOfFaults(t *testing.T) {
	t.Parallel()
	s := startSite(t)
	s.clients = append(s.clients, startClient(t, "new keys through node 0", s.redisAddr(0), inserts))
	s.startPrometheus()
	s.awaitScrapes(len(s.servers))
	random := harness.NewRand(harness.Seed(t), 0)
	for pairs := harness.EnvInt("UNKAI_E2E_PAIRS", testenv.BySize[int64](3, 3, 10)); pairs > 0 && !t.Failed(); {
		order := random.Perm(len(faults))
		first, second := faults[order[0]], faults[order[1]]
		if slices.ContainsFunc(first.uses, second.needs) {
			continue
		}
		pairs--
		t.Logf("%s, and %s", first.name, second.name)
		injectedAt := time.Now()
		heals := []func(){first.inject(s), second.inject(s)}
		if node := 1 + random.IntN(2); !s.isUsedBy(node, first, second) {
			s.restartIfApproved(node) // Before the periodic checks have found the faults
		}
		for end := time.Now().Add(faultDuration); time.Now().Before(end); harness.Pause(time.Second) {
			s.judgeStatus(injectedAt)
		}
		s.judgeAlerts(injectedAt, first, second)
		if node := 1 + random.IntN(2); !s.isUsedBy(node, first, second) {
			s.restartIfApproved(node, "--node", s.ip(node))
		}
		s.followSteps([]fault{first, second}, heals)
		s.awaitClients()
		s.awaitNoFindings()
	}
	s.awaitSafeRestart()
	if !s.restartIfApproved(1) {
		t.Error("a restart of the healthy cluster is not approved")
	}
}

// isUsedBy reports whether a fault needs the process of a node to stay as it is.
func (s *site) isUsedBy(node int, faults ...fault) bool {
	return slices.ContainsFunc(faults, func(f fault) bool { return f.needs(fmt.Sprint("process ", node)) })
}

// judgeStatus compares one status with the outcomes of the clients.
func (s *site) judgeStatus(injectedAt time.Time) {
	s.t.Helper()
	start := time.Now()
	status, err := s.readStatus()
	if err != nil {
		s.t.Fatal(err)
	}
	for _, c := range s.clients {
		if status.Healthy && c.hasFailedThroughout(start.Add(-maxHiddenErrors), start, injectedAt) {
			s.t.Errorf("the status is healthy, but %v", c.firstError(start.Add(-maxHiddenErrors)))
		}
	}
	if ft := status.FaultTolerance; ft != nil && ft.Reads.WithoutQuorum > 0 {
		harness.Pause(clientTimeout) // A read that has started by now may still fail
		if s.findClient("reads through node 0").firstError(start.Add(-settleTime)) == nil {
			s.t.Errorf("all reads work, but the status is %q with %+v", status.Summary, status.Findings)
		}
	}
}

// judgeAlerts checks that a critical alert fires only if clients have failed. No fault endangers data. The clients that
// connect directly to a crashed or paused node do not count, because a real client has other nodes.
func (s *site) judgeAlerts(injectedAt time.Time, faults ...fault) {
	s.t.Helper()
	haveClientsFailed := func() bool {
		return slices.ContainsFunc(s.clients, func(c *client) bool {
			for node := range nodeCount {
				isStopped := slices.ContainsFunc(faults, func(f fault) bool {
					return f.needs(fmt.Sprint("process ", node)) && f.steps["node_down"] != ""
				})
				if isStopped && strings.HasSuffix(c.name, s.entryName(node)) {
					return false
				}
			}
			return c.firstError(injectedAt.Add(settleTime)) != nil
		})
	}
	for end := time.Now().Add(criticalDelay); !haveClientsFailed(); harness.Pause(time.Second) {
		alerts := slices.DeleteFunc(s.listAlerts(), func(a alert) bool { return !a.isCritical() })
		if len(alerts) == 0 { // One from the previous pair ends before the deadline
			return
		}
		if time.Now().After(end) {
			s.t.Fatalf("no client has failed, but the critical alerts are %v", alerts)
		}
	}
}

// followSteps repairs the faults in the order in which the headline names them. Some faults have no finding until a
// node restarts, so it repairs the rest once the cluster is healthy.
func (s *site) followSteps(faults []fault, heals []func()) {
	s.t.Helper()
	for len(faults) > 0 {
		at := s.awaitNamedFault(faults)
		heals[at]()
		faults, heals = slices.Delete(faults, at, at+1), slices.Delete(heals, at, at+1)
	}
}

// awaitNamedFault returns the fault whose repair is the next step, or the first one if the cluster is healthy. The
// findings of an earlier repair or restart need some time to end.
func (s *site) awaitNamedFault(faults []fault) int {
	s.t.Helper()
	for end := time.Now().Add(2 * maxHiddenErrors); ; harness.Pause(time.Second) {
		status, err := s.readStatus()
		if err != nil {
			s.t.Fatal(err)
		}
		if status.Healthy {
			return 0
		}
		_, out, _ := s.run("status") // The command corrects the step by what its own host can reach
		_, step, _ := strings.Cut(out, "next step: ")
		step, _, _ = strings.Cut(step, "\n")
		at := slices.IndexFunc(faults, func(f fault) bool {
			pattern := f.steps[status.Cause]
			return pattern != "" && regexp.MustCompile(pattern).MatchString(step)
		})
		if at >= 0 {
			s.t.Logf("the status leads to the repair of %q:\n%s", faults[at].name, out)
			return at
		}
		if time.Now().After(end) {
			s.t.Fatalf("the status names none of the faults:\n%s", out)
		}
	}
}

// restartIfApproved restarts a node if --restart-safe allows it. The clients that have worked until then must keep
// working, except for those that connect to that node directly.
func (s *site) restartIfApproved(node int, flags ...string) (wasApproved bool) {
	s.t.Helper()
	start := time.Now()
	code, _, reason := s.run(append([]string{"status", "--restart-safe"}, flags...)...)
	if code != 0 {
		s.t.Logf("a restart of node %d is refused: %s", node, reason)
		return false
	}
	s.t.Logf("a restart of node %d is approved %v", node, flags)
	harness.Pause(clientTimeout) // The errors that the faults cause without a restart appear by then
	working := slices.DeleteFunc(slices.Clone(s.clients), func(c *client) bool {
		return c.firstError(start.Add(-settleTime)) != nil || strings.HasSuffix(c.name, s.entryName(node))
	})
	stoppedAt := time.Now()
	s.restart(node)
	harness.Pause(clientTimeout)
	for _, c := range working {
		if err := c.firstError(stoppedAt); err != nil {
			s.t.Errorf("the approved restart of node %d has failed a request: %v", node, err)
		}
	}
	return true
}
