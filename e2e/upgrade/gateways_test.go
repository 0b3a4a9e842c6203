package upgrade

import (
	"errors"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// Gateways of either release serve through nodes of the other, and 'unkai upgrade' names the old ones.
func TestGatewaysDuringUpgrade(t *testing.T) {
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c, node := startSingleNode(t, old)
		addr, httpAddr := harness.FreeAddr(t), harness.FreeAddr(t)
		args := append([]string{"gateway", "--join", node.Peer, "--listen", addr, "--http", httpAddr},
			c.TimeoutFlags()...)
		oldGateway := &harness.Member{Process: harness.StartProcess(t, "old gateway", old, args...)}
		oldGateway.Addr, oldGateway.HTTPAddr = addr, httpAddr
		useGateway := func(gateway *harness.Member) {
			c.StoreKeys(gateway, "a:1 a:2 b")
			c.MustRunCLI(gateway, "delete", "--prefix", "a:", "--yes")
			c.ExpectListing(gateway, "b")
			harness.Connect(t, gateway.Process).ExpectServed(t, "flush_all\r\nget b\r\n", "OK\nEND")
		}
		useGateway(c.StartGateway(node.Peer))
		c.SwitchBinary(0, "")
		c.AwaitCLIOutput(node, "gateways: 2", "nodes")
		useGateway(oldGateway)

		c.AwaitCLIOutput(node, "127.0.0.1  earlier 0.", "upgrade")
		if addsLevel {
			c.AwaitCLIOutput(node, "the upgrade is not finished", "status")
			c.ExpectCLI(3, "gateways of an earlier release", node, "upgrade", "finish", "--yes")
		}

		// The earlier release restores a snapshot.
		backups := t.TempDir()
		c.WriteKeys(10)
		c.MustRunCLI(node, "backup", backups, "--keep", "1")
		out := harness.RunProgram(t, 0, "sh", "-c", `"$0" restore "$1"/2* --dry-run`, old, backups)
		if !strings.HasPrefix(out, "10 keys") {
			t.Error(out)
		}

		oldGateway.StopGracefully(t)
		harness.Eventually(t, "the node has noticed that the gateway is gone", func() error {
			out, err := c.RunCLI(node, "upgrade")
			if err == nil && strings.Contains(out, "earlier") {
				err = errors.New(out)
			}
			return err
		})
		c.ChangeCluster(node, "upgrade", "finish", "--yes")
		if out := c.MustRunCLI(node, "status"); strings.Contains(out, "upgrade") {
			t.Errorf("the status mentions a finished upgrade: %s", out)
		}
	})
}
