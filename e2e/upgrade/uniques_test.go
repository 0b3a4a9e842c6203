package upgrade

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// The CAS uniques of hot keys only rise, through an upgrade, a rollback and a finished upgrade.
func TestUniquesRiseAcrossReleases(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		c.GrowTo(3)
		var last [8]uint64
		incrementKeys := func() {
			conn := harness.Connect(t, c.Members[0].Process)
			for i := range 20 * len(last) {
				key := i % len(last)
				harness.MustSucceed(t, "an increment", func() error {
					reply, err := conn.TryRequest(fmt.Sprintf("ma k%d N0 c\r\n", key))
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
			for i := range c.Members {
				restartNode(c, i, program, syscall.SIGKILL)
				incrementKeys()
			}
		}
		c.ChangeCluster(c.Members[0], "upgrade", "finish", "--yes")
		incrementKeys()
		restartNode(c, 1, "", syscall.SIGKILL)
		incrementKeys()
	})
}
