package sim_test

import (
	"testing"
	"time"

	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// An idle node sends few messages and rarely wakes up, regardless of the cluster size.
func TestIdleNodesStayIdle(t *testing.T) {
	testenv.SkipIfShort(t)
	const idle = 2 * time.Minute
	for _, nodes := range []int{3, 12} {
		r := run(t, sim.Config{Seed: 1, Nodes: nodes, MaxNodes: nodes, Idle: idle, Network: &sim.NetworkFaults{}})
		if r.Err != nil {
			t.Fatal(r.Err)
		}
		nodeSeconds := float64(nodes) * idle.Seconds()
		messages, wakeups := float64(r.Messages)/nodeSeconds, float64(r.Wakeups)/nodeSeconds
		if messages > 10 || wakeups > 150 {
			t.Errorf("%d nodes: each sends %.2f messages a second, and wakes up %.1f times", nodes, messages, wakeups)
		}
	}
}
