package coordinator_test

import (
	"testing"
	"time"
)

// A set reaches only its own replica, and another coordinator completes it. A client reads it. A flush and two
// sweepers then remove it while its round is still open.
func TestWriteDoesNotReturnAfterFlush(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.setScript(func(m message) fate {
			switch m {
			case message{0, 1, acceptCall}, message{0, 2, acceptCall}:
				return fate{requestDelay: 20 * time.Millisecond, responseDelay: 150 * time.Millisecond}
			case message{1, 2, prepareCall}:
				return fate{responseDelay: 10 * time.Millisecond}
			}
			return fate{losesRequest: m == message{1, 0, acceptCall}}
		})
		stored := c.start(0, set(key, "secret"))
		c.pass(time.Millisecond)
		c.now.Add(1000)
		c.run(1, touch(key, 1<<42))
		c.pass(40 * time.Millisecond)
		if got := c.read(1, key); got != "ok secret" {
			t.Fatalf("before the flush: %s", got)
		}
		c.publish(c.nextFlush(), 0, 1, 2)
		c.purgeRecord(1, key)
		c.purgeRecord(2, key)
		<-stored
		if got := c.read(0, key); got != "miss" {
			t.Errorf("after the flush: %s", got)
		}
	})
}
