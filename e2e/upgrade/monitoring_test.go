package upgrade

import (
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// An unfinished upgrade is visible, and the new reports tolerate processes of 0.6.0, which lack them.
func TestReportsDuringUpgrade(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.LastLevel8, func(t *testing.T, old string) {
		c := &harness.Cluster{T: t}
		for i := range 2 {
			c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: old})
			c.StartNode(i, c.Members[0].Peer)
		}
		c.AwaitStable(2)
		c.SwitchBinary(0, "")
		c.AwaitStable(2)
		first := c.Members[0]
		args := []string{"gateway", "--join", first.Peer, "--listen", harness.FreeAddr(t), "--http", "off"}
		oldGateway := harness.StartProcess(t, "old gateway", old, slices.Concat(args, c.TimeoutFlags())...)
		c.StartGateway(c.Members[1].Peer)

		c.AwaitCLIOutput(first, "the upgrade is not finished", "status")
		c.AwaitCLIOutput(first, "gateways: 2", "nodes")
		c.AwaitCLIOutput(first, "127.0.0.1  earlier 0.", "upgrade")
		if out := c.MustRunCLI(first, "debug", filepath.Join(t.TempDir(), "report")); !strings.Contains(out, "not collected: node") {
			t.Errorf("the old node is not reported as missing: %s", out)
		}
		addUser := []string{"user", "add", "backup", "--can", "backup"}
		if out, err := c.RunCLI(first, addUser...); err == nil || !strings.Contains(out, "upgrade finish") {
			t.Errorf("added a user that the old node cannot decode: %v: %s", err, out)
		}

		// The earlier release restores a snapshot.
		backups := t.TempDir()
		c.WriteKeys(10)
		c.MustRunCLI(first, "backup", backups, "--keep", "1")
		if out, err := exec.Command("sh", "-c", `"$0" restore "$1"/2* --dry-run`, old, backups).CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "10 keys") {
			t.Errorf("%v: %s", err, out)
		}

		oldGateway.SendSignal(t, syscall.SIGTERM)
		oldGateway.AwaitExit(t)
		c.SwitchBinary(1, "")
		c.AwaitStable(2)
		harness.Eventually(t, "the nodes have recounted their gateways", func() error { // They do so at each heartbeat
			out, err := c.RunCLI(first, "upgrade")
			if err == nil && strings.Contains(out, "gateways of an earlier release") {
				err = errors.New(out)
			}
			return err
		})
		c.ChangeCluster(first, "upgrade", "finish", "--yes")
		c.MustRunCLI(first, addUser...)
		if out := c.MustRunCLI(first, "status"); strings.Contains(out, "upgrade") {
			t.Errorf("the status mentions a finished upgrade: %s", out)
		}
	})
}
