package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// Client libraries, curl, the CLI and a gateway connect to a node over TLS. Plaintext is rejected.
func TestTLS(t *testing.T) {
	t.Parallel()
	dir := createCertificates(t)
	path := func(name string) string { return filepath.Join(dir, name) }
	ca, peer := path("ca.crt"), freeAddr(t)
	node := newServerConfig(t, "memory", "--peer", peer, "--tls-cert", path("node.crt"), "--tls-key", path("node.key"), "--tls-ca", ca).startAsync(t)
	run := func(program string, args ...string) (string, error) {
		out, err := exec.Command(program, args...).CombinedOutput()
		return string(out), err
	}
	eventually(t, "the node serves", func() error {
		_, err := run(binaryPath(t), "status", "--http", node.httpAddr, "--tls-ca", ca)
		return err
	})
	if out, err := run(binaryPath(t), "status", "--http", node.httpAddr); err == nil || !strings.Contains(out, "--tls-ca FILE") {
		t.Errorf("without TLS: %v, %s", err, out)
	}
	if err := node.checkServing(); err == nil {
		t.Error("a client without TLS was served")
	}
	gateway := (&cluster{t: t}).startGateway(peer, "--tls-cert", path("gateway.crt"), "--tls-key", path("gateway.key"), "--tls-ca", ca)
	connect(t, gateway.process).expectServed(t, "set k 0 0 1\r\n1\r\n", "STORED")
	if out, err := run(testenv.RequireProgram(t, "curl", "curl"), "-sS", "--cacert", ca, "https://"+node.httpAddr+"/v1/keys/k"); err != nil || out != "1" {
		t.Errorf("curl: %v, %s", err, out)
	}
	if out, err := run(binaryPath(t), "bench", "--endpoint", node.addr, "--tls-ca", ca, "--connections", "4", "--keys", "100", "--operations", "1000", "--verify"); err != nil {
		t.Errorf("bench: %v, %s", err, out)
	}
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pymemcache").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "pymemcache is missing (Debian: python3-pymemcache)")
	}
	host, port := node.hostPort(t)
	runClient(t, node, python, "testdata/clients/client.py", host, port, ca)
}
