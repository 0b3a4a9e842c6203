package e2e

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// One node is killed and restarted, another is paused, and a fourth joins. Operations stay
// linearizable and no data is lost.
func TestClusterUnderFaults(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	c.writeKeys(100)
	step := testenv.ByTier(time.Second, 2*time.Second)
	c.checkLinearizable(6*step, c.endpoints(), func() {
		pause(step)
		c.members[1].kill(t)
		pause(step)
		c.startNode(1, "")
		pause(step)
		c.members[2].sendSignal(t, syscall.SIGSTOP)
		pause(2 * time.Second) // long enough for the others to declare it dead
		c.members[2].sendSignal(t, syscall.SIGCONT)
	})
	c.awaitStable(3)
	c.checkLinearizable(testenv.ByTier(0, 8*time.Second), c.endpoints(), func() {
		pause(time.Second)
		c.growTo(4)
	})
	c.checkKeys(100)
}

// From one second after a node is killed, no request to the other nodes fails.
func TestNoRequestFailsAfterFailover(t *testing.T) {
	requireIdleMachine(t)
	c := &cluster{t: t, useDefaultTimeout: true}
	c.growTo(3)
	mustSucceed(t, "requests after the failover", func() error {
		c.members[0].kill(t)
		pause(time.Second)
		r := c.checkLinearizable(4*time.Second, c.endpoints()[1:], func() {})
		if r.NotApplied+r.InDoubt > 0 {
			return fmt.Errorf("%d not applied and %d in doubt; last error: %w", r.NotApplied, r.InDoubt, r.LastErr)
		}
		return nil
	})
}

// Acknowledged writes survive when all nodes are killed and restart at new addresses.
func TestAllNodesRestartAtNewAddresses(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	c.writeKeys(200)
	for _, m := range c.members {
		m.kill(t)
	}
	for i, m := range c.members {
		m.peer, m.process = "", nil
		c.startNode(i, c.members[0].peer)
	}
	c.awaitStable(3)
	c.checkKeys(200)
}
