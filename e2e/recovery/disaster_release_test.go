package recovery

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

func TestDisasterDuringUpgradeFromEarlierRelease(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	// Survivors of both releases recover together, and the older one can read the backups.
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c, backup := startReleaseCluster(t, old), t.TempDir()
		c.SwitchBinary(2, "")
		c.RunWhenReady(c.Members[2], "backup", backup)
		c.check(exec.Command(old, "restore", backup, "--dry-run").Run())
		lost := c.loseNodes(0)
		c.stopNodes(2)
		c.swapStore(2, "")
		c.launchNodes(2)
		c.awaitWaiting(2)
		c.runRecover(c.Members[2], lost)
		c.ExpectCLI(0, "stored 0 keys", c.Members[2], "restore", backup, "--merge")
		c.RunWhenReady(c.Members[1], "recover", "--acknowledge", "--yes")
		c.stopNodes(2)
		c.Members[2].Program = old
		c.launchNodes(2)
		c.expectAll(c.Members[2], "old")
	})
}

// The survivors of a recovery are killed while it runs, and restart with this version.
func TestRecoveryOfEarlierReleaseContinues(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.WithRecovery, func(t *testing.T, old string) {
		c := startReleaseCluster(t, old)
		lost := c.loseNodes(0)
		var command *harness.Process
		harness.Eventually(t, "the recovery starts", func() error {
			if command == nil || command.HasExited() { // The lost node may have seemed reachable
				command = harness.StartProcess(t, "unkai recover", old, "recover", "--yes", lost, "--http",
					c.Members[1].HTTPAddr)
			}
			if !strings.Contains(c.Members[1].Output.String(), "suspending this node") {
				return harness.ErrNotYet
			}
			return nil
		})
		c.loseNodes(1, 2)
		command.Kill(t)
		c.Members[1].Program = ""
		c.Members[2].Program = ""
		c.launchNodes(1, 2)
		for _, m := range c.Members[1:] {
			m.AwaitLog(t, `"msg":"serving"`)
			c.expectAll(m, "old")
		}
	})
}

// startReleaseCluster starts three nodes of a release, each of which has all keys.
func startReleaseCluster(t *testing.T, program string) disasterCluster {
	c := disasterCluster{&harness.Cluster{T: t, Flags: []string{"--buckets", "64"}}, t}
	for i := range 3 {
		c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: program})
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(3)
	c.setAll(c.Members[0], "old")
	c.RunWhenReady(c.Members[0], "repair")
	return c
}
