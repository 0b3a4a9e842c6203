package clients

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// Client libraries, curl, the CLI and a gateway connect to a node over TLS. Plaintext is rejected.
func TestTLS(t *testing.T) {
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

// unkai verify --namespace accepts an https:// address, like the other commands.
func TestVerifyNamespaceOverHTTPS(t *testing.T) {
	harness.RequireIdleMachine(t) // The check fails if no operation completes within its duration
	dir := harness.CreateCertificates(t)
	ca := filepath.Join(dir, "ca.crt")
	cert := filepath.Join(dir, "node.crt")
	key := filepath.Join(dir, "node.key")
	node := harness.NewServerConfig(t, "memory", "--tls-cert", cert, "--tls-key", key, "--tls-ca", ca).StartAsync(t)
	run := func(args ...string) error {
		args = append(args, "--http", "https://"+node.HTTPAddr, "--tls-ca", ca)
		if out, err := exec.Command(harness.BinaryPath(t), args...).CombinedOutput(); err != nil {
			return fmt.Errorf("unkai %s: %w: %s", args[0], err, out)
		}
		return nil
	}
	harness.Eventually(t, "the node serves", func() error { return run("status") })
	if err := run("namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes"); err != nil {
		t.Fatal(err)
	}
	if err := run("verify", "--namespace", "cart:", "--duration", "2s"); err != nil {
		t.Error(err)
	}
}
