package status

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

const (
	// maxHiddenErrors is how long clients may see errors while the status is healthy.
	maxHiddenErrors = 15 * time.Second
	// faultDuration leaves time for errors that start late.
	faultDuration = maxHiddenErrors + 7*time.Second
	// settleTime is how long the nodes may take to notice that keys are readable again.
	settleTime = 5 * time.Second
)

// The test knows nothing about the effect of a fault. It judges the status only by what the clients have seen.
// UNKAI_E2E_PAIRS sets the number of pairs.
func TestStatusUnderRandomPairsOfFaults(t *testing.T) {
	s := startSite(t)
	random := harness.NewRand(harness.Seed(t), 0)
	for pairs := harness.EnvInt("UNKAI_E2E_PAIRS", 10); pairs > 0 && !t.Failed(); {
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
		if node := 1 + random.IntN(2); !s.isUsedBy(node, first, second) {
			s.restartIfApproved(node, "--node", s.ip(node))
		}
		for _, heal := range heals {
			heal()
		}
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
