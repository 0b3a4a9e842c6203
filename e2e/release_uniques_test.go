package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
)

// The CAS uniques of hot keys only rise, through an upgrade, a rollback and a finished upgrade.
func TestUniquesRiseAcrossReleases(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	forEachRelease(t, releases[5:], func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		c.growTo(3)
		var last [8]uint64
		incrementKeys := func() {
			conn := connect(t, c.members[0].process)
			for i := range 20 * len(last) {
				key := i % len(last)
				mustSucceed(t, "an increment", func() error {
					reply, err := conn.tryRequest(fmt.Sprintf("ma k%d N0 c\r\n", key))
					if err != nil {
						return err
					}
					var unique uint64
					if _, err := fmt.Sscan(strings.TrimPrefix(reply, "HD c"), &unique); err != nil || unique <= last[key] {
						t.Fatalf("key %d: got %q after the unique %d", key, reply, last[key])
					}
					last[key] = unique
					return nil
				})
			}
		}
		for _, program := range []string{old, "", old, ""} {
			for i := range c.members {
				restartNode(c, i, program, syscall.SIGKILL)
				incrementKeys()
			}
		}
		c.changeCluster(c.members[0], "upgrade", "finish", "--yes")
		incrementKeys()
		restartNode(c, 1, "", syscall.SIGKILL)
		incrementKeys()
	})
}
