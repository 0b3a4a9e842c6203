package harness

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"unkai/internal/base/child"
	"unkai/internal/test/procfs"
	"unkai/internal/test/testenv"
)

// Process is a program that a test runs, usually a server.
type Process struct {
	Name     string // For messages
	Addr     string // The address for clients; of the memcached protocol unless the test sets another
	HTTPAddr string // Empty for memcached

	// Process and Output are nil for a server that the test knows only by its address.
	*child.Process
	Output *OutputBuffer
}

// OutputBuffer keeps the beginning and the end of a process's output.
type OutputBuffer struct {
	mu          sync.Mutex
	first, last []byte
}

const retainedOutputBytes = 1 << 20 // Minimum retained at each end

// Write appends to the output. It never fails.
func (o *OutputBuffer) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.first) < retainedOutputBytes {
		o.first = append(o.first, p...)
		return len(p), nil
	}
	if len(o.last) > 2*retainedOutputBytes {
		o.last = append(o.last[:0], o.last[len(o.last)-retainedOutputBytes:]...)
	}
	o.last = append(o.last, p...)
	return len(p), nil
}

// String returns the retained output.
func (o *OutputBuffer) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.first) + string(o.last)
}

// Tail returns the last lines of the output. It omits debug logs, which would bury the test's own
// messages.
func (o *OutputBuffer) Tail() string {
	var lines []string
	for line := range strings.Lines(o.String()) {
		if !strings.Contains(line, `"level":"DEBUG"`) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines[max(0, len(lines)-6):], "")
}

// StartProcess starts a program like StartCommand. It does not wait for a server to serve.
func StartProcess(t testing.TB, name, program string, args ...string) *Process {
	t.Helper()
	return StartCommand(t, name, exec.Command(program, dropOverriddenFlags(args)...))
}

// dropOverriddenFlags lets a test override the harness's flags for a node or gateway, which reject a repeated flag.
// These commands have only flags as arguments.
func dropOverriddenFlags(args []string) []string {
	start := slices.IndexFunc(args, func(arg string) bool { return arg == "serve" || arg == "gateway" })
	if start < 0 {
		return args
	}
	nameOf := func(arg string) string {
		name, _, _ := strings.Cut(arg, "=")
		return name
	}
	kept := slices.Clone(args[:start+1])
	isDropped := false // The current flag, with its value
	for i := start + 1; i < len(args); i++ {
		if name := nameOf(args[i]); strings.HasPrefix(name, "--") {
			isList := slices.Contains([]string{"--join", "--http-hosts", "--tls-optional"}, name)
			isRepeated := slices.ContainsFunc(args[i+1:], func(later string) bool { return nameOf(later) == name })
			isDropped = isRepeated && !isList
		}
		if !isDropped {
			kept = append(kept, args[i])
		}
	}
	return kept
}

// StartCommand starts cmd, and kills it when the test ends. It captures the standard error, and the
// standard output unless cmd redirects it.
func StartCommand(t testing.TB, name string, cmd *exec.Cmd) *Process {
	t.Helper()
	p := &Process{Name: name, Output: new(OutputBuffer)}
	cmd.Stderr = p.Output
	if cmd.Stdout == nil {
		cmd.Stdout = p.Output
	}
	var err error
	if p.Process, err = child.Start(cmd); err != nil {
		t.Fatalf("starting %s: %v", name, err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s printed:\n%s", name, p.Output.Tail())
		}
		p.Kill(t)
	})
	return p
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill(t testing.TB) {
	t.Helper()
	if err := p.Signal(syscall.SIGKILL); err != nil {
		t.Errorf("killing %s: %v", p.Name, err)
	}
	p.AwaitExit(t)
}

// StopGracefully sends SIGTERM and waits for the process to exit with code 0.
func (p *Process) StopGracefully(t testing.TB) {
	t.Helper()
	p.SendSignal(t, syscall.SIGTERM)
	if code := p.AwaitExit(t); code != 0 {
		t.Fatalf("%s exited with code %d", p.Name, code)
	}
}

// SendSignal sends a signal, and fails the test if the process has exited.
func (p *Process) SendSignal(t testing.TB, s os.Signal) {
	t.Helper()
	if err := p.Cmd.Process.Signal(s); err != nil {
		t.Fatalf("sending %v to %s: %v", s, p.Name, err)
	}
}

// AwaitExit waits for the process to exit and returns its exit code, or -1 if a signal ended it.
func (p *Process) AwaitExit(t testing.TB) int {
	t.Helper()
	select {
	case <-p.Exited:
	case <-time.After(WaitTimeout):
		t.Fatalf("%s is still running after %v", p.Name, WaitTimeout)
	}
	return p.Cmd.ProcessState.ExitCode()
}

// HasExited is false for a server that the test knows only by its address.
func (p *Process) HasExited() bool { return p.Process != nil && p.Process.HasExited() }

// AwaitServing waits until the server responds to a request.
func (p *Process) AwaitServing(t testing.TB) {
	t.Helper()
	Eventually(t, p.Name+" serves", func() error {
		if p.HasExited() {
			t.Fatalf("%s exited with %v:\n%s", p.Name, p.Cmd.ProcessState, p.Output.Tail())
		}
		return p.CheckServing()
	})
}

// CheckServing opens a connection and sends a request that succeeds only once the server is ready.
func (p *Process) CheckServing() error {
	c, err := net.DialTimeout("tcp", p.Addr, time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	if _, err := c.Write([]byte("stats settings\r\n")); err != nil {
		return err
	}
	b := make([]byte, 64)
	n, err := c.Read(b)
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(b[:n], []byte("STAT ")) {
		return fmt.Errorf("stats settings: unexpected reply %q", b[:n])
	}
	return nil
}

// ResidentBytes returns the resident set size (RSS) of the process.
func (p *Process) ResidentBytes(t testing.TB) int64 {
	t.Helper()
	kb, err := procfs.ReadField(p.Cmd.Process.Pid, "status", "VmRSS")
	if err != nil {
		testenv.SkipOrFailInCI(t, "cannot read the memory usage of a process: %v", err)
	}
	return kb << 10
}

// HostPort returns the two parts of Addr.
func (p *Process) HostPort(t *testing.T) (host, port string) {
	t.Helper()
	host, port, err := net.SplitHostPort(p.Addr)
	if err != nil {
		t.Fatal(err)
	}
	return host, port
}

// HTTPGet sends a GET request to the HTTP port and returns the status code and body.
func (p *Process) HTTPGet(t testing.TB, path string) (int, string) {
	t.Helper()
	resp, err := http.Get("http://" + p.HTTPAddr + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}
