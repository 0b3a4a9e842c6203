package cluster

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// One node is killed and restarted, another is paused, and a fourth joins. Operations stay
// linearizable and no data is lost.
func TestClusterUnderFaults(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	c.WriteKeys(100)
	step := testenv.ByTier(time.Second, 2*time.Second)
	c.CheckLinearizable(6*step, c.Endpoints(), func() {
		harness.Pause(step)
		c.Members[1].Kill(t)
		harness.Pause(step)
		c.StartNode(1, "")
		harness.Pause(step)
		c.Members[2].SendSignal(t, syscall.SIGSTOP)
		harness.Pause(2 * time.Second) // long enough for the others to declare it dead
		c.Members[2].SendSignal(t, syscall.SIGCONT)
	})
	c.AwaitStable(3)
	c.CheckLinearizable(testenv.ByTier(0, 8*time.Second), c.Endpoints(), func() {
		harness.Pause(time.Second)
		c.GrowTo(4)
	})
	c.CheckKeys(100)
}

// From one second after a node is killed, no request to the other nodes fails.
func TestNoRequestFailsAfterFailover(t *testing.T) {
	harness.RequireIdleMachine(t)
	c := &harness.Cluster{T: t, UseDefaultTimeout: true}
	c.GrowTo(3)
	harness.MustSucceed(t, "requests after the failover", func() error {
		c.Members[0].Kill(t)
		harness.Pause(time.Second)
		r := c.CheckLinearizable(4*time.Second, c.Endpoints()[1:], func() {})
		if r.NotApplied+r.InDoubt > 0 {
			return fmt.Errorf("%d not applied and %d in doubt; last error: %w", r.NotApplied, r.InDoubt, r.LastErr)
		}
		return nil
	})
}

// Acknowledged writes survive when all nodes are killed and restart at new addresses.
func TestAllNodesRestartAtNewAddresses(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	c.WriteKeys(200)
	for _, m := range c.Members {
		m.Kill(t)
	}
	for i, m := range c.Members {
		m.Peer, m.Process = "", nil
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(3)
	c.CheckKeys(200)
}
