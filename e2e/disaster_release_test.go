package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestDisasterDuringUpgradeFromEarlierRelease(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	start := func(t *testing.T, old string) disasterCluster {
		c := disasterCluster{&cluster{t: t, flags: []string{"--buckets", "64"}}, t}
		for i := range 3 {
			c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), program: old})
			c.startNode(i, c.members[0].peer)
		}
		c.awaitStable(3)
		c.setAll(c.members[0], "old")
		c.runWhenReady(c.members[0], "repair")
		c.switchBinary(2, "")
		return c
	}
	forEachRelease(t, lastLevel4Release, func(t *testing.T, old string) {
		c := start(t, old)
		lost := c.loseNodes(0, 1)
		c.awaitCLIOutput(c.members[2], "does not exit when it returns", "recover", lost, "--dry-run")
		c.runRecover(c.members[2], lost)
		c.expectCLI(0, "releases before 0.4.0 cannot run", c.members[2], "upgrade")
	})
	// Survivors of both releases recover together, and the older one can read the backups.
	forEachRelease(t, releases[5:], func(t *testing.T, old string) {
		c, backup := start(t, old), t.TempDir()
		c.runWhenReady(c.members[2], "backup", backup)
		c.check(exec.Command(old, "restore", backup, "--dry-run").Run())
		lost := c.loseNodes(0)
		c.stopNodes(2)
		c.swapStore(2, "")
		c.launchNodes(2)
		c.awaitWaiting(2)
		c.runRecover(c.members[2], lost)
		c.expectCLI(0, "stored 0 keys", c.members[2], "restore", backup, "--merge")
		c.runWhenReady(c.members[1], "recover", "--acknowledge")
		c.stopNodes(2)
		c.members[2].program = old
		c.launchNodes(2)
		c.expectAll(c.members[2], "old")
	})
}

func TestEarlierReleaseRecognizesNewerBackup(t *testing.T) {
	requireFullTier(t)
	forEachRelease(t, lastLevel6Release, func(t *testing.T, old string) {
		c, backup := disasterCluster{&cluster{t: t, flags: []string{"--buckets", "16"}}, t}, t.TempDir()
		c.growTo(1)
		c.setAll(c.members[0], "old")
		c.runWhenReady(c.members[0], "backup", backup)
		for _, args := range [][]string{{"restore", backup, "--dry-run"}, {"backup", backup, "--http", c.members[0].httpAddr}} {
			out, err := exec.Command(old, args...).CombinedOutput()
			if err == nil || !strings.Contains(string(out), "needs a newer release") {
				t.Errorf("unkai %s: %v:\n%s", args[0], err, out)
			}
		}
		c.awaitExitCode(0, c.members[0], "restore", backup, "--dry-run")
	})
}
