package status

import (
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/slowness"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
)

func TestNodeWithAnotherProblemIsStillCalledSlow(t *testing.T) {
	slow := verdict.NewSlowFinding(slowness.Verdict{Cause: slowness.Disk}).WithSubject(api.NodeSubject("a"))
	stale := finding.TopologyStale.About(slow.Subject, "it is stuck at epoch 8")
	n := &api.Node{ID: "a", Alive: true}
	describeProblems(n, groupProblemsByNode([]api.Finding{slow, stale, slow})["a"])
	namesBoth := strings.Contains(n.Problem, stale.Fact) && strings.Count(n.Problem, slow.Fact) == 1
	if n.Finding != stale.Code || !namesBoth {
		t.Errorf("got %q: %s", n.Finding, n.Problem)
	}
}
