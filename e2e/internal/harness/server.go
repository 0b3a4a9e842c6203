package harness

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// LongTimeoutFlag lets requests outlast a temporarily slow disk.
const LongTimeoutFlag = "--request-timeout=10s"

// StartMemcached starts a real memcached with additional options. Its background threads are
// disabled, because replies change while they hold a reference to an item, for example the padding
// after decr.
func StartMemcached(t testing.TB, options ...string) *Process {
	t.Helper()
	program := testenv.RequireProgram(t, "memcached", "memcached")
	addr := FreeAddr(t)
	host, port, _ := net.SplitHostPort(addr)
	args := append([]string{"-l", host, "-p", port, "-U", "0", "-t", "2", "-m", "512", "-o", "no_lru_maintainer,no_lru_crawler"}, options...)
	if os.Getuid() == 0 {
		args = append(args, "-u", "root")
	}
	p := StartProcess(t, "memcached", program, args...)
	p.Addr = addr
	p.AwaitServing(t)
	return p
}

// ServerConfig describes a standalone node. Starting it again reuses the data directory.
type ServerConfig struct {
	Program  string // Empty for the binary under test
	Store    string // disk or memory
	Dir      string
	Addr     string
	HTTPAddr string
	Options  []string
}

// NewServerConfig picks a data directory and free ports.
func NewServerConfig(t testing.TB, store string, options ...string) ServerConfig {
	return ServerConfig{
		Store: store, Dir: filepath.Join(t.TempDir(), "data"),
		Addr: FreeAddr(t), HTTPAddr: FreeAddr(t), Options: options,
	}
}

// StartAsync starts the node and does not wait for it to serve.
func (s ServerConfig) StartAsync(t testing.TB) *Process {
	t.Helper()
	program := s.Program
	if program == "" {
		program = BinaryPath(t)
	}
	args := append([]string{
		"serve", "--data", s.Dir, "--store", s.Store,
		"--listen", s.Addr, "--http", s.HTTPAddr, "--peer", FreeAddr(t), LongTimeoutFlag,
	}, s.Options...)
	p := StartProcess(t, "unkai "+s.Store, program, args...)
	p.Addr, p.HTTPAddr = s.Addr, s.HTTPAddr
	return p
}

// Start starts the node and waits until it serves.
func (s ServerConfig) Start(t testing.TB) *Process {
	t.Helper()
	p := s.StartAsync(t)
	p.AwaitServing(t)
	return p
}

// ExpectStartFailure checks that a node fails to start with a message that names its data
// directory, and returns the output.
func ExpectStartFailure(t *testing.T, s ServerConfig) string {
	t.Helper()
	p := s.StartAsync(t)
	if code := p.AwaitExit(t); code <= 0 {
		t.Fatalf("exit code %d:\n%s", code, p.Output)
	}
	out := p.Output.String()
	if !strings.Contains(out, s.Dir) {
		t.Errorf("the message does not name %s:\n%s", s.Dir, out)
	}
	if strings.Contains(out, "panic") || strings.Contains(out, "goroutine ") {
		t.Errorf("got a stack trace, want an error message:\n%s", out)
	}
	return out
}

// stores lists the storage engines that most tests run on.
var stores = []string{"disk", "memory"}

// ForEachStore runs a parallel subtest for each storage engine.
func ForEachStore(t *testing.T, test func(t *testing.T, store string)) {
	for _, store := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			test(t, store)
		})
	}
}

// ForEachServer runs a test on each storage engine, and on memcached to validate the test itself.
func ForEachServer(t *testing.T, test func(t *testing.T, p *Process)) {
	t.Run("memcached", func(t *testing.T) {
		t.Parallel()
		test(t, StartMemcached(t))
	})
	ForEachStore(t, func(t *testing.T, store string) { test(t, NewServerConfig(t, store).Start(t)) })
}
