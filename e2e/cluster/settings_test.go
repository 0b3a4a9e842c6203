package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/certtest"
)

// A member ignores a new --zone or --weight. Its log and its status name the commands that apply them.
func TestIgnoredZoneAndWeightAreReported(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
	c.GrowTo(1)
	m := c.Members[0]
	id := c.NodeID(m)
	m.StopGracefully(t)
	c.Flags = append(c.Flags, "--zone", "rack7", "--weight", "3")
	c.StartNode(0, "")
	c.AwaitStable(1)
	readStatus := func() string { return harness.RunProgram(t, 0, harness.BinaryPath(t), "status", "--http", m.HTTPAddr) }
	for _, format := range []string{"rezone %s rack7", "weigh %s 3"} {
		command := fmt.Sprintf(format, m.Peer)
		if status := readStatus(); !strings.Contains(status, "unkai "+command) {
			t.Fatalf("the status does not name %q: %s", command, status)
		}
		m.AwaitLog(t, "unkai "+fmt.Sprintf(format, id))
		c.MustRunCLI(m, append(strings.Fields(command), "--yes", "--wait")...)
	}
	if status := readStatus(); strings.Contains(status, "is ignored") {
		t.Errorf("a warning remains after the commands: %s", status)
	}
}

// The node's certificate is not valid for the address in the gateway's --join.
func TestGatewayReportsWrongPeerName(t *testing.T) {
	t.Parallel()
	const cause = "the remote certificate is for unkai-node, not for 127.0.0.1"
	const lifetime = 30 * 24 * time.Hour
	ca, dir := certtest.NewCA(t), t.TempDir()
	caFile := filepath.Join(dir, "ca.crt")
	ca.WriteRoot(caFile, lifetime)
	tlsFlags := func(name string) []string {
		cert := filepath.Join(dir, name+".pem")
		ca.WriteLeaf(cert, name, lifetime)
		return []string{"--tls-cert", cert, "--tls-ca", caFile, "--tls-optional", "listen,http"}
	}
	peer := harness.FreeAddr(t)
	harness.NewServerConfig(t, "memory", append(tlsFlags("unkai-node"), "--peer", peer)...).Start(t)

	httpAddr := harness.FreeAddr(t)
	args := []string{"gateway", "--join", peer, "--listen", harness.FreeAddr(t), "--http", httpAddr}
	gateway := &harness.Member{Process: harness.StartProcess(t, "gateway", harness.BinaryPath(t), append(args, tlsFlags("gateway.unkai-node")...)...)}
	gateway.HTTPAddr = httpAddr
	gateway.AwaitLog(t, cause)

	// The gateway reports the error of its last attempt, which is a timeout after a stall.
	harness.Eventually(t, "/readyz gives the cause", func() error {
		code, text := gateway.HTTPGet(t, "/readyz")
		if code != http.StatusServiceUnavailable {
			t.Fatalf("/readyz: %d %s", code, text)
		}
		if !strings.Contains(text, cause) {
			return errors.New(text)
		}
		return nil
	})
	for _, command := range []string{"status", "health"} {
		harness.Eventually(t, "unkai "+command+" gives the cause", func() error {
			out := harness.RunProgram(t, 1, harness.BinaryPath(t), command, "--http", httpAddr)
			if !strings.Contains(out, cause) {
				return errors.New(out)
			}
			return nil
		})
	}
}
