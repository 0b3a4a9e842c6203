package upgrade

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// Until the upgrade is finished, this version writes always-writable keys in the record format of
// the last release. That release can therefore read them in a mixed cluster and after a rollback.
// After the upgrade, this version reads both formats.
func TestAlwaysWritableKeysWithEarlierRelease(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.LastLevel3, func(t *testing.T, old string) {
		c := &harness.Cluster{T: t}
		for i := range 3 {
			c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: old})
			c.StartNode(i, c.Members[0].Peer)
		}
		c.AwaitStable(3)
		c.ChangeCluster(c.Members[0], "namespace", "set", "cart:", "--r", "1", "--w", "2", "--yes")
		const keys = 60
		write := func(round string) {
			c.AwaitReady(c.Members[0])
			for k := range keys {
				conn := harness.Connect(t, c.Members[k%3].Process)
				conn.ExpectServed(t, fmt.Sprintf("set cart:%s%d 0 0 1\r\nv\r\n", round, k), "STORED")
			}
		}
		read := func(rounds ...string) {
			c.AwaitReplicasEqual()
			for _, m := range c.Members {
				conn := harness.Connect(t, m.Process)
				for _, round := range rounds {
					for k := range keys {
						conn.ExpectServed(t, fmt.Sprintf("mg cart:%s%d s\r\n", round, k), "HD s1")
					}
				}
			}
		}
		restartAll := func(program string) {
			for i := range c.Members {
				restartNode(c, i, program, syscall.SIGTERM)
			}
		}
		write("old")
		restartNode(c, 0, "", syscall.SIGTERM) // its counters are ahead of the clock now
		restartNode(c, 1, "", syscall.SIGTERM)
		write("mixed")
		restartAll(old)
		read("old", "mixed")
		restartAll("")
		c.ChangeCluster(c.Members[0], "upgrade", "finish", "--yes")
		write("new")
		read("old", "mixed", "new")
	})
}

// A counter that this version starts has an entry for its start time. The last release adds to it.
func TestCountersAcrossReleases(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.All[5:], func(t *testing.T, old string) {
		c := &harness.Cluster{T: t}
		for i := range 3 {
			c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: old})
			c.StartNode(i, c.Members[0].Peer)
		}
		c.AwaitStable(3)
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
		// Until the upgrade is finished, neither the tombstone nor the next counter records the removal.
		sendToAllKeys("", "delete hits:%[1]d\r\nadd hits:%[1]d 0 0 1\r\n0\r\n", "DELETED\nSTORED")
		sendToAllKeys(old, "incr hits:%d 3\r\n", "3")
	})
}
