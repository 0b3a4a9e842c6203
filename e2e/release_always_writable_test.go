package e2e

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
)

// Until the upgrade is finished, this version writes always-writable keys in the record format of
// the last release. That release can therefore read them in a mixed cluster and after a rollback.
// After the upgrade, this version reads both formats.
func TestAlwaysWritableKeysWithEarlierRelease(t *testing.T) {
	t.Parallel()
	requireFullTier(t)
	forEachRelease(t, lastLevel3Release, func(t *testing.T, old string) {
		c := &cluster{t: t}
		for i := range 3 {
			c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), program: old})
			c.startNode(i, c.members[0].peer)
		}
		c.awaitStable(3)
		c.changeCluster(c.members[0], "namespace", "set", "cart:", "--r", "1", "--w", "2", "--yes")
		const keys = 60
		write := func(round string) {
			c.awaitReady(c.members[0])
			for k := range keys {
				conn := connect(t, c.members[k%3].process)
				conn.expectServed(t, fmt.Sprintf("set cart:%s%d 0 0 1\r\nv\r\n", round, k), "STORED")
			}
		}
		read := func(rounds ...string) {
			c.awaitReplicasEqual()
			for _, m := range c.members {
				conn := connect(t, m.process)
				for _, round := range rounds {
					for k := range keys {
						conn.expectServed(t, fmt.Sprintf("mg cart:%s%d s\r\n", round, k), "HD s1")
					}
				}
			}
		}
		restartAll := func(program string) {
			for i := range c.members {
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
		c.changeCluster(c.members[0], "upgrade", "finish", "--yes")
		write("new")
		read("old", "mixed", "new")
	})
}

// A counter that this version starts has an entry for its start time. The last release adds to it.
func TestCountersAcrossReleases(t *testing.T) {
	t.Parallel()
	requireFullTier(t)
	forEachRelease(t, releases[5:], func(t *testing.T, old string) {
		c := &cluster{t: t}
		for i := range 3 {
			c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), program: old})
			c.startNode(i, c.members[0].peer)
		}
		c.awaitStable(3)
		c.changeCluster(c.members[0], "namespace", "set", "hits:", "--r", "1", "--w", "2", "--yes")
		const keys = 20
		sendToAllKeys := func(program, format, want string) {
			for i := range c.members {
				restartNode(c, i, program, syscall.SIGTERM)
			}
			c.awaitReady(c.members[0])
			conn := connect(t, c.members[0].process)
			for k := range keys {
				conn.expectReply(t, fmt.Sprintf(format, k), want)
			}
			c.awaitReplicasEqual()
		}
		sendToAllKeys("", "add hits:%d 0 0 1\r\n0\r\n", "STORED")
		sendToAllKeys(old, "incr hits:%d 5\r\n", "5")
		sendToAllKeys("", "incr hits:%d 2\r\n", "7")
		// Until the upgrade is finished, neither the tombstone nor the next counter records the removal.
		sendToAllKeys("", "delete hits:%[1]d\r\nadd hits:%[1]d 0 0 1\r\n0\r\n", "DELETED\nSTORED")
		sendToAllKeys(old, "incr hits:%d 3\r\n", "3")
	})
}
