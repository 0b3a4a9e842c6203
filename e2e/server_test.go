package e2e

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// longTimeoutFlag lets requests outlast a temporarily slow disk.
const longTimeoutFlag = "--request-timeout=10s"

// startMemcached starts a real memcached with additional options. Its background threads are
// disabled, because replies change while they hold a reference to an item, for example the padding
// after decr.
func startMemcached(t testing.TB, options ...string) *process {
	t.Helper()
	program := testenv.RequireProgram(t, "memcached", "memcached")
	addr := freeAddr(t)
	host, port, _ := net.SplitHostPort(addr)
	args := append([]string{"-l", host, "-p", port, "-U", "0", "-t", "2", "-m", "512", "-o", "no_lru_maintainer,no_lru_crawler"}, options...)
	if os.Getuid() == 0 {
		args = append(args, "-u", "root")
	}
	p := startProcess(t, "memcached", program, args...)
	p.addr = addr
	p.awaitServing(t)
	return p
}

// serverConfig describes a standalone node. Starting it again reuses the data directory.
type serverConfig struct {
	program  string // Empty for the binary under test
	store    string // disk or memory
	dir      string
	addr     string
	httpAddr string
	options  []string
}

// newServerConfig picks a data directory and free ports.
func newServerConfig(t testing.TB, store string, options ...string) serverConfig {
	return serverConfig{
		store: store, dir: filepath.Join(t.TempDir(), "data"),
		addr: freeAddr(t), httpAddr: freeAddr(t), options: options,
	}
}

// startAsync starts the node and does not wait for it to serve.
func (s serverConfig) startAsync(t testing.TB) *process {
	t.Helper()
	program := s.program
	if program == "" {
		program = binaryPath(t)
	}
	args := append([]string{
		"serve", "--data", s.dir, "--store", s.store,
		"--listen", s.addr, "--http", s.httpAddr, "--peer", freeAddr(t), longTimeoutFlag,
	}, s.options...)
	p := startProcess(t, "unkai "+s.store, program, args...)
	p.addr, p.httpAddr = s.addr, s.httpAddr
	return p
}

// start starts the node and waits until it serves.
func (s serverConfig) start(t testing.TB) *process {
	t.Helper()
	p := s.startAsync(t)
	p.awaitServing(t)
	return p
}

// expectStartFailure checks that a node fails to start with a message that names its data
// directory, and returns the output.
func expectStartFailure(t *testing.T, s serverConfig) string {
	t.Helper()
	p := s.startAsync(t)
	if code := p.awaitExit(t); code <= 0 {
		t.Fatalf("exit code %d:\n%s", code, p.output)
	}
	out := p.output.String()
	if !strings.Contains(out, s.dir) {
		t.Errorf("the message does not name %s:\n%s", s.dir, out)
	}
	if strings.Contains(out, "panic") || strings.Contains(out, "goroutine ") {
		t.Errorf("got a stack trace, want an error message:\n%s", out)
	}
	return out
}

// stores lists the storage engines that most tests run on.
var stores = []string{"disk", "memory"}

// forEachStore runs a parallel subtest for each storage engine.
func forEachStore(t *testing.T, test func(t *testing.T, store string)) {
	for _, store := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			test(t, store)
		})
	}
}

// forEachServer runs a test on each storage engine, and on memcached to validate the test itself.
func forEachServer(t *testing.T, test func(t *testing.T, p *process)) {
	t.Run("memcached", func(t *testing.T) {
		t.Parallel()
		test(t, startMemcached(t))
	})
	forEachStore(t, func(t *testing.T, store string) { test(t, newServerConfig(t, store).start(t)) })
}
