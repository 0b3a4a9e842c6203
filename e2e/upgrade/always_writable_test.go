package upgrade

import (
	"fmt"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// A counter that this version starts has an entry for its start time. The last release adds to it.
func TestCountersAcrossReleases(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := startCluster(t, old, 3)
		c.ChangeCluster(c.Members[0], "namespace", "set", "hits:", "--r", "1", "--w", "2", "--yes")
		const keys = 20
		sendToAllKeys := func(program, format, want string) {
			for i := range c.Members {
				restartNode(c, i, program, syscall.SIGTERM)
			}
			c.AwaitReady(c.Members[0])
			conn := harness.Connect(t, c.Members[0].Process)
			for k := range keys {
				conn.ExpectReply(t, fmt.Sprintf(format, k), want)
			}
			c.AwaitReplicasEqual()
		}
		sendToAllKeys("", "add hits:%d 0 0 1\r\n0\r\n", "STORED")
		sendToAllKeys(old, "incr hits:%d 5\r\n", "5")
		sendToAllKeys("", "incr hits:%d 2\r\n", "7")
		sendToAllKeys("", "delete hits:%[1]d\r\nadd hits:%[1]d 0 0 1\r\n0\r\n", "DELETED\nSTORED")
		sendToAllKeys(old, "incr hits:%d 3\r\n", "3")
	})
}
