package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const forGateway = `
openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=gateway -keyout gateway.key |
  openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -out gateway.crt \
  -extfile <(echo subjectAltName=DNS:gateway.unkai-node)`

// testAuthority makes certificates in a directory by the commands that docs/SECURITY.md gives.
func testAuthority(t *testing.T) (dir string) {
	t.Helper()
	bash := need(t, "bash", "bash")
	need(t, "openssl", "openssl")
	page, err := os.ReadFile("../docs/SECURITY.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Enable TLS\n")
	_, rest, _ := strings.Cut(section, "```sh\n")
	commands, _, ok := strings.Cut(rest, "```")
	if !ok || !strings.HasPrefix(commands, "openssl ") {
		t.Fatal("the section Enable TLS of docs/SECURITY.md does not begin with the openssl commands")
	}
	make := exec.Command(bash, "-e", "-c", commands+forGateway)
	make.Dir = t.TempDir()
	if out, err := make.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return make.Dir
}

// Libraries, curl, our own commands and a gateway talk to a node by TLS, and nobody without.
func TestTLS(t *testing.T) {
	t.Parallel()
	dir := testAuthority(t)
	at := func(name string) string { return filepath.Join(dir, name) }
	ca, peer := at("ca.crt"), freeAddr(t)
	node := newServe(t, "memory", "--peer", peer, "--tls-cert", at("node.crt"), "--tls-key", at("node.key"), "--tls-ca", ca).launch(t)
	run := func(program string, args ...string) (string, error) {
		out, err := exec.Command(program, args...).CombinedOutput()
		return string(out), err
	}
	eventually(t, "the node serves", func() error {
		_, err := run(built(t), "status", "--http", node.http, "--tls-ca", ca)
		return err
	})
	if out, err := run(built(t), "status", "--http", node.http); err == nil || !strings.Contains(out, "--tls-ca FILE") {
		t.Errorf("without TLS: %v, %s", err, out)
	}
	if err := node.answers(); err == nil {
		t.Error("a client without TLS was served")
	}
	gateway := (&cluster{t: t}).gateway(peer, "--tls-cert", at("gateway.crt"), "--tls-key", at("gateway.key"), "--tls-ca", ca)
	connect(t, gateway.process).served(t, "set k 0 0 1\r\n1\r\n", "STORED")
	if out, err := run(need(t, "curl", "curl"), "-sS", "--cacert", ca, "https://"+node.http+"/v1/keys/k"); err != nil || out != "1" {
		t.Errorf("curl: %v, %s", err, out)
	}
	if out, err := run(built(t), "bench", "--endpoint", node.addr, "--tls-ca", ca, "--connections", "4", "--keys", "100", "--operations", "1000", "--verify"); err != nil {
		t.Errorf("bench: %v, %s", err, out)
	}
	python := need(t, "/usr/bin/python3", "python3")
	if err := exec.Command(python, "-c", "import pymemcache").Run(); err != nil {
		skip(t, "pymemcache is missing (Debian: python3-pymemcache)")
	}
	host, port := node.hostPort(t)
	runClient(t, node, python, "testdata/clients/client.py", host, port, ca)
}
