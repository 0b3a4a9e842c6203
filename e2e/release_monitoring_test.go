package e2e

import (
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// An unfinished upgrade is visible, and the new reports tolerate processes of the last release.
func TestReportsDuringUpgrade(t *testing.T) {
	t.Parallel()
	forEachRelease(t, releases[len(releases)-1:], func(t *testing.T, old string) {
		if !hasLowerFeatureLevel(old) {
			t.Skip("an upgrade from this release needs no finishing")
		}
		c := &cluster{t: t}
		for i := range 2 {
			c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), program: old})
			c.startNode(i, c.members[0].peer)
		}
		c.awaitStable(2)
		c.switchBinary(0, "")
		c.awaitStable(2)
		first := c.members[0]
		args := []string{"gateway", "--join", first.peer, "--listen", freeAddr(t), "--http", "off"}
		oldGateway := startProcess(t, "old gateway", old, slices.Concat(args, c.timeoutFlags())...)
		c.startGateway(c.members[1].peer)

		c.awaitCLIOutput(first, "the upgrade is not finished", "status")
		c.awaitCLIOutput(first, "gateways: 2", "nodes")
		c.awaitCLIOutput(first, "127.0.0.1  earlier 0.", "upgrade")
		if out := c.mustRunCLI(first, "debug", filepath.Join(t.TempDir(), "report")); !strings.Contains(out, "not collected: node") {
			t.Errorf("the old node is not reported as missing: %s", out)
		}
		addUser := []string{"user", "add", "backup", "--can", "backup"}
		if out, err := c.runCLI(first, addUser...); err == nil || !strings.Contains(out, "upgrade finish") {
			t.Errorf("added a user that the old node cannot decode: %v: %s", err, out)
		}

		// The last release restores a snapshot.
		backups := t.TempDir()
		c.writeKeys(10)
		c.mustRunCLI(first, "backup", backups, "--keep", "1")
		if out, err := exec.Command("sh", "-c", `"$0" restore "$1"/2* --dry-run`, old, backups).CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "10 keys") {
			t.Errorf("%v: %s", err, out)
		}

		oldGateway.sendSignal(t, syscall.SIGTERM)
		oldGateway.awaitExit(t)
		c.switchBinary(1, "")
		c.awaitStable(2)
		eventually(t, "the nodes have recounted their gateways", func() error { // They do so at each heartbeat
			out, err := c.runCLI(first, "upgrade")
			if err == nil && strings.Contains(out, "gateways of an earlier release") {
				err = errors.New(out)
			}
			return err
		})
		c.changeCluster(first, "upgrade", "finish", "--yes")
		c.mustRunCLI(first, addUser...)
		if out := c.mustRunCLI(first, "status"); strings.Contains(out, "upgrade") {
			t.Errorf("the status mentions a finished upgrade: %s", out)
		}
	})
}
