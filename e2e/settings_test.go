package e2e

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/test/certtest"
)

// A member ignores a new --zone or --weight. Its log and its status name the commands that apply them.
func TestIgnoredZoneAndWeightAreReported(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, flags: []string{"--buckets", "16"}}
	c.growTo(1)
	m := c.members[0]
	id := c.nodeID(m)
	m.stopGracefully(t)
	c.flags = append(c.flags, "--zone", "rack7", "--weight", "3")
	c.startNode(0, "")
	c.awaitStable(1)
	readStatus := func() string { return runProgram(t, 0, binaryPath(t), "status", "--http", m.httpAddr) }
	for _, command := range []string{"rezone " + id + " rack7", "weigh " + id + " 3"} {
		advice := "unkai " + command
		if status := readStatus(); !strings.Contains(status, advice) {
			t.Fatalf("the status does not name %q: %s", advice, status)
		}
		m.awaitLog(t, advice)
		c.mustRunCLI(m, append(strings.Fields(command), "--yes", "--wait")...)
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
	peer := freeAddr(t)
	newServerConfig(t, "memory", append(tlsFlags("unkai-node"), "--peer", peer)...).start(t)

	httpAddr := freeAddr(t)
	args := []string{"gateway", "--join", peer, "--listen", freeAddr(t), "--http", httpAddr}
	gateway := &member{process: startProcess(t, "gateway", binaryPath(t), append(args, tlsFlags("gateway.unkai-node")...)...)}
	gateway.httpAddr = httpAddr
	gateway.awaitLog(t, cause)

	if code, text := gateway.httpGet(t, "/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(text, cause) {
		t.Errorf("/readyz: %d %s", code, text)
	}
	for _, command := range []string{"status", "health"} {
		if out := runProgram(t, 1, binaryPath(t), command, "--http", httpAddr); !strings.Contains(out, cause) {
			t.Errorf("unkai %s does not give the cause: %s", command, out)
		}
	}
}
