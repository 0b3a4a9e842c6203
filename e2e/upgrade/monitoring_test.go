package upgrade

import (
	"errors"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// An unfinished upgrade is visible, and an old gateway blocks its end as soon as that gateway serves.
func TestReportsDuringUpgrade(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := startCluster(t, old, 2)
		c.SwitchBinary(0, "")
		c.SwitchBinary(1, "")
		c.AwaitStable(2)
		first := c.Members[0]
		c.StartGateway(c.Members[1].Peer)
		args := []string{"gateway", "--join", c.Members[1].Peer, "--listen", harness.FreeAddr(t), "--http", "off"}
		args = append(args, c.TimeoutFlags()...)
		oldGateway := &harness.Member{Process: harness.StartProcess(t, "old gateway", old, args...)}
		oldGateway.AwaitLog(t, `"msg":"serving"`)
		c.ExpectCLI(3, "gateways of an earlier release", first, "upgrade", "finish", "--yes")

		c.AwaitCLIOutput(first, "the upgrade is not finished", "status")
		c.AwaitCLIOutput(first, "gateways: 2", "nodes")
		c.AwaitCLIOutput(first, "127.0.0.1  earlier 0.", "upgrade")

		// The earlier release restores a snapshot.
		backups := t.TempDir()
		c.WriteKeys(10)
		c.MustRunCLI(first, "backup", backups, "--keep", "1")
		if out, err := exec.Command("sh", "-c", `"$0" restore "$1"/2* --dry-run`, old, backups).CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "10 keys") {
			t.Errorf("%v: %s", err, out)
		}

		oldGateway.SendSignal(t, syscall.SIGTERM)
		oldGateway.AwaitExit(t)
		harness.Eventually(t, "the nodes have noticed that the gateway is gone", func() error {
			out, err := c.RunCLI(first, "upgrade")
			if err == nil && strings.Contains(out, "gateways of an earlier release") {
				err = errors.New(out)
			}
			return err
		})
		c.ChangeCluster(first, "upgrade", "finish", "--yes")
		if out := c.MustRunCLI(first, "status"); strings.Contains(out, "upgrade") {
			t.Errorf("the status mentions a finished upgrade: %s", out)
		}
	})
}
