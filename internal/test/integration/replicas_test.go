package integration_test

import (
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A replication factor that an operator set on a single node survives a restart with the original
// flags.
func TestReplicationFactorSurvivesRestart(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		one := func(c *node.Config) { c.DataDir, c.N, c.R, c.W = dir, 1, 1, 1 }
		a, three := startWith(t, one), api.JobRequest{Kind: "replicas", Replicas: 3}
		j, err := a.Operator().StartJob(t.Context(), three)
		if err != nil {
			t.Fatal(err)
		}
		awaitJobEnd(t, a, j.ID)
		stop(t, a)
		if plan, err := startWith(t, one).Operator().PlanJob(t.Context(), three); err != nil || !strings.Contains(plan.NoOpReason, "already set to 3 replicas") {
			t.Errorf("the restart reset the replication factor: %+v, %v", plan, err)
		}
	})
}
