package node_test

import (
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// What an operator has said about replicas while there was one node holds when that restarts with
// the settings that it began with.
func TestReplicasOutliveARestart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		one := func(c *node.Config) { c.DataDir, c.N, c.R, c.W = dir, 1, 1, 1 }
		a, three := built(t, one), api.JobRequest{Kind: "replicas", Replicas: 3}
		j, err := a.Operator().StartJob(t.Context(), three)
		if err != nil {
			t.Fatal(err)
		}
		ended(t, a, j.ID)
		stop(t, a)
		if plan, err := built(t, one).Operator().PlanJob(t.Context(), three); err != nil || !strings.Contains(plan.NoOpReason, "already set to 3 replicas") {
			t.Errorf("after the restart they are to be chosen again: %+v, %v", plan, err)
		}
	})
}
