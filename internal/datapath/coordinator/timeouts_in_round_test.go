package coordinator_test

import (
	"testing"
	"time"

	"unkai"
)

// A write that waits for its turn has proposed nothing, so its timeout is timely and leaves no doubt.
func TestTimeoutWhileWaitingForTurn(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.turns = newTurnTables(c.tops[:])
		for i := range c.nodes {
			c.startCoordinator(i)
		}
		c.setScript(func(m message) fate {
			if m.from == 1 && m.kind == acceptCall {
				return fate{responseDelay: 5 * time.Second}
			}
			return fate{}
		})
		c.start(1, set(key, "20"))
		c.pass(100 * time.Millisecond)
		start := time.Now()
		if res := c.run(0, incr(key)); res.Status != unkai.Failed || time.Since(start) > 2*time.Second {
			t.Errorf("got %s after %v", formatResult(res), time.Since(start))
		}
		c.pass(10 * time.Second)
		if got := c.read(0, key); got != "ok 20" {
			t.Errorf("the key is %q", got)
		}
	})
}

// A write and a read share a round that no quorum accepts. The write times out, and a flush hides what became of it.
// The read must not return the value that the round had proposed.
func TestReadOutlivesSupersededWrite(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.holdKey(key, 500*time.Millisecond)
		write := c.start(0, incr(key))
		c.pass(400 * time.Millisecond)
		read := c.start(0, get(key))
		c.setScript(func(m message) fate {
			isLost := m.kind == acceptCall && m.to != 0
			return fate{losesRequest: isLost, responseDelay: map[bool]time.Duration{true: 700 * time.Millisecond}[isLost]}
		})
		c.pass(300 * time.Millisecond)
		c.setScript(func(message) fate { return fate{} })
		c.publish(c.nextFlush(), 0, 1, 2)
		if res := <-write; res.Status != unkai.InDoubt {
			t.Errorf("the write returned %s", formatResult(res))
		}
		if res := <-read; res.Status != unkai.Miss {
			t.Errorf("the read returned %s", formatResult(res))
		}
	})
}
