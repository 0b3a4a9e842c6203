package coordinator_test

import (
	"testing"
	"time"

	"unkai/internal/core/kv"
)

// A write that waits for its turn has proposed nothing, so its timeout is timely and leaves no doubt.
func TestTimeoutWhileWaitingForTurn(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.turns = newTurnTables(c.Nodes)
		for i := range c.Nodes {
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
		if res := c.run(0, incr(key)); res.Status != kv.Failed || time.Since(start) > 2*time.Second {
			t.Errorf("got %s after %v", formatResult(res), time.Since(start))
		}
		c.pass(10 * time.Second)
		if got := c.read(0, key); got != "ok 20" {
			t.Errorf("the key is %q", got)
		}
	})
}

// A write and an add share a round whose responses are lost. The write times out, and a flush hides what became of it.
// The add has changed nothing, so it must run again instead of reporting the value that the round had proposed.
func TestAddOutlivesSupersededWrite(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.holdKey(key, 500*time.Millisecond)
		write := c.start(0, incr(key))
		c.pass(400 * time.Millisecond)
		add := c.start(0, addOp(key))
		c.loseAcceptResponses(700 * time.Millisecond)
		c.pass(300 * time.Millisecond)
		c.setScript(func(message) fate { return fate{} })
		c.publish(c.nextFlush(), 0, 1, 2)
		if res := <-write; res.Status != kv.InDoubt {
			t.Errorf("the write returned %s", formatResult(res))
		}
		if res := <-add; res.Status != kv.OK {
			t.Errorf("the add returned %s", formatResult(res))
		}
	})
}
