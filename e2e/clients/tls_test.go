package clients

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// Client libraries, curl, the CLI and a gateway connect to a node over TLS. Plaintext is rejected.
func TestTLS(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dir := harness.CreateCertificates(t)
	path := func(name string) string { return filepath.Join(dir, name) }
	ca, peer := path("ca.crt"), harness.FreeAddr(t)
	node := harness.NewServerConfig(t, "memory", "--peer", peer, "--tls-cert", path("node.crt"), "--tls-key", path("node.key"), "--tls-ca", ca).StartAsync(t)
	run := func(program string, args ...string) (string, error) {
		out, err := exec.Command(program, args...).CombinedOutput()
		return string(out), err
	}
	harness.Eventually(t, "the node serves", func() error {
		_, err := run(harness.BinaryPath(t), "status", "--http", node.HTTPAddr, "--tls-ca", ca)
		return err
	})
	if out, err := run(harness.BinaryPath(t), "status", "--http", node.HTTPAddr); err == nil || !strings.Contains(out, "--tls-ca FILE") {
		t.Errorf("without TLS: %v, %s", err, out)
	}
	if err := node.CheckServing(); err == nil {
		t.Error("a client without TLS was served")
	}
	gateway := (&harness.Cluster{T: t}).StartGateway(peer, "--tls-cert", path("gateway.crt"), "--tls-key", path("gateway.key"), "--tls-ca", ca)
	harness.Connect(t, gateway.Process).ExpectServed(t, "set k 0 0 1\r\n1\r\n", "STORED")
	if out, err := run(testenv.RequireProgram(t, "curl", "curl"), "-sS", "--cacert", ca, "https://"+node.HTTPAddr+"/v1/keys/k"); err != nil || out != "1" {
		t.Errorf("curl: %v, %s", err, out)
	}
	if out, err := run(harness.BinaryPath(t), "bench", "--endpoint", node.Addr, "--tls-ca", ca, "--connections", "4", "--keys", "100", "--operations", "1000", "--verify"); err != nil {
		t.Errorf("bench: %v, %s", err, out)
	}
	python := testenv.RequireProgram(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pymemcache").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "pymemcache is missing (Debian: python3-pymemcache)")
	}
	host, port := node.HostPort(t)
	harness.RunClient(t, node, python, "testdata/client.py", host, port, ca)
}
