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
	start := func(t *testing.T, old string) disasterCluster {
		c := disasterCluster{&harness.Cluster{T: t, Flags: []string{"--buckets", "64"}}, t}
		for i := range 3 {
			c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: old})
			c.StartNode(i, c.Members[0].Peer)
		}
		c.AwaitStable(3)
		c.setAll(c.Members[0], "old")
		c.RunWhenReady(c.Members[0], "repair")
		c.SwitchBinary(2, "")
		return c
	}
	release.ForEach(t, release.LastLevel4, func(t *testing.T, old string) {
		c := start(t, old)
		lost := c.loseNodes(0, 1)
		c.AwaitCLIOutput(c.Members[2], "does not exit when it returns", "recover", lost, "--dry-run")
		c.runRecover(c.Members[2], lost)
		c.ExpectCLI(0, "releases before 0.4.0 cannot run", c.Members[2], "upgrade")
	})
	// Survivors of both releases recover together, and the older one can read the backups.
	release.ForEach(t, release.All[5:], func(t *testing.T, old string) {
		c, backup := start(t, old), t.TempDir()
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

func TestEarlierReleaseRecognizesNewerBackup(t *testing.T) {
	harness.RequireFullTier(t)
	release.ForEach(t, release.LastLevel6, func(t *testing.T, old string) {
		c, backup := disasterCluster{&harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}, t}, t.TempDir()
		c.GrowTo(1)
		c.setAll(c.Members[0], "old")
		c.RunWhenReady(c.Members[0], "backup", backup)
		for _, args := range [][]string{{"restore", backup, "--dry-run"}, {"backup", backup, "--http", c.Members[0].HTTPAddr}} {
			out, err := exec.Command(old, args...).CombinedOutput()
			if err == nil || !strings.Contains(string(out), "needs a newer release") {
				t.Errorf("unkai %s: %v:\n%s", args[0], err, out)
			}
		}
		c.AwaitExitCode(0, c.Members[0], "restore", backup, "--dry-run")
	})
}
