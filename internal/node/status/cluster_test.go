package status

import (
	"strings"
	"testing"

	"unkai/internal/api"
)

func TestNodeWithAnotherProblemIsStillCalledSlow(t *testing.T) {
	ft := new(api.FaultTolerance)
	ft.Slow = []api.SlowNode{{Node: "a", Cause: "disk"}}
	for _, own := range []string{"", "it is stuck at epoch 8", "its disk is slow"} {
		n := &api.Node{ID: "a", Alive: true}
		n.Problem = own
		if got := describeProblem(n, ft); !strings.HasPrefix(got, own) || strings.Count(got, "its disk is slow") != 1 {
			t.Errorf("with the problem %q: %s", own, got)
		}
	}
}
