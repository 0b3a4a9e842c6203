package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"unkai/internal/base/child"
	"unkai/internal/test/testenv"
)

// process is a server under test.
type process struct {
	name     string
	addr     string // Address of the memcached protocol
	httpAddr string // Empty for memcached

	*child.Process
	output *outputBuffer
}

// outputBuffer keeps the beginning and the end of a process's output.
type outputBuffer struct {
	mu          sync.Mutex
	first, last []byte
}

const retainedOutputBytes = 1 << 20 // Minimum retained at each end

func (o *outputBuffer) Write(p []byte) (int, error) {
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

func (o *outputBuffer) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.first) + string(o.last)
}

// tail returns the last lines of the output. It omits debug logs, which would bury the test's own
// messages.
func (o *outputBuffer) tail() string {
	var lines []string
	for line := range strings.Lines(o.String()) {
		if !strings.Contains(line, `"level":"DEBUG"`) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines[max(0, len(lines)-6):], "")
}

// startProcess starts a server and does not wait for it to serve.
func startProcess(t testing.TB, name, program string, args ...string) *process {
	t.Helper()
	return startCommand(t, name, exec.Command(program, args...))
}

// startCommand starts cmd, and kills it when the test ends. It captures the standard error, and the
// standard output unless cmd redirects it.
func startCommand(t testing.TB, name string, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{name: name, output: new(outputBuffer)}
	cmd.Stderr = p.output
	if cmd.Stdout == nil {
		cmd.Stdout = p.output
	}
	var err error
	if p.Process, err = child.Start(cmd); err != nil {
		t.Fatalf("starting %s: %v", name, err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s printed:\n%s", name, p.output.tail())
		}
		p.kill(t)
	})
	return p
}

// kill sends SIGKILL and waits for the process to exit.
func (p *process) kill(t testing.TB) {
	t.Helper()
	if err := p.Signal(syscall.SIGKILL); err != nil {
		t.Errorf("killing %s: %v", p.name, err)
	}
	p.awaitExit(t)
}

// stopGracefully sends SIGTERM and waits for the process to exit with code 0.
func (p *process) stopGracefully(t testing.TB) {
	t.Helper()
	p.sendSignal(t, syscall.SIGTERM)
	if code := p.awaitExit(t); code != 0 {
		t.Fatalf("%s exited with code %d", p.name, code)
	}
}

func (p *process) sendSignal(t testing.TB, s os.Signal) {
	t.Helper()
	if err := p.Cmd.Process.Signal(s); err != nil {
		t.Fatalf("sending %v to %s: %v", s, p.name, err)
	}
}

// awaitExit waits for the process to exit and returns its exit code, or -1 if a signal ended it.
func (p *process) awaitExit(t testing.TB) int {
	t.Helper()
	select {
	case <-p.Exited:
	case <-time.After(waitTimeout):
		t.Fatalf("%s is still running after %v", p.name, waitTimeout)
	}
	return p.Cmd.ProcessState.ExitCode()
}

// HasExited is false for a server that the test knows only by its address.
func (p *process) HasExited() bool { return p.Process != nil && p.Process.HasExited() }

// awaitServing waits until the server responds to a request.
func (p *process) awaitServing(t testing.TB) {
	t.Helper()
	eventually(t, p.name+" serves", func() error {
		if p.HasExited() {
			t.Fatalf("%s exited with %v:\n%s", p.name, p.Cmd.ProcessState, p.output.tail())
		}
		return p.checkServing()
	})
}

// checkServing opens a connection and sends a request that succeeds only once the server is ready.
func (p *process) checkServing() error {
	c, err := net.DialTimeout("tcp", p.addr, time.Second)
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

// residentBytes returns the resident set size (RSS) of the process.
func (p *process) residentBytes(t testing.TB) int64 {
	t.Helper()
	kb, err := p.ReadProcField("status", "VmRSS")
	if err != nil {
		testenv.SkipOrFailInCI(t, "cannot read the memory usage of a process: %v", err)
	}
	return kb << 10
}

func (p *process) hostPort(t *testing.T) (host, port string) {
	t.Helper()
	host, port, err := net.SplitHostPort(p.addr)
	if err != nil {
		t.Fatal(err)
	}
	return host, port
}

// httpGet sends a GET request to the HTTP port and returns the status code and body.
func (p *process) httpGet(t testing.TB, path string) (int, string) {
	t.Helper()
	resp, err := http.Get("http://" + p.httpAddr + path)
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
