package child

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// startScript runs a shell script and waits for its first line of output.
func startScript(t *testing.T, script string) *Process {
	t.Helper()
	cmd := exec.Command("sh", "-c", script)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p, err := Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Kill(); err != nil {
			t.Error(err)
		}
	})
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestStopResumesPausedProcess(t *testing.T) {
	p := startScript(t, "echo; exec sleep 600")
	if err := errors.Join(p.Signal(syscall.SIGSTOP), p.Stop(5*time.Minute)); err != nil || !p.HasExited() {
		t.Errorf("got %v; exited: %v", err, p.HasExited())
	}
}

func TestStopKillsAfterTimeout(t *testing.T) {
	p := startScript(t, "trap '' TERM; echo; exec sleep 600")
	if err := p.Stop(time.Millisecond); err == nil || !p.HasExited() {
		t.Errorf("got %v; exited: %v", err, p.HasExited())
	}
}

func TestLogIsAppendedAndItsTailIsBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	for _, script := range []string{"printf %2000s first", "printf second >&2"} {
		p, err := StartLogged(exec.Command("sh", "-c", script), path)
		if err != nil {
			t.Fatal(err)
		}
		<-p.Exited
	}
	if got := ReadLogTail(path); len(got) != 1000 || !strings.HasSuffix(got, "firstsecond") {
		t.Errorf("got %q", got)
	}
}

func TestResourceUse(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("resource use is measured on Linux only")
	}
	self := &Process{Cmd: &exec.Cmd{Process: &os.Process{Pid: os.Getpid()}}}
	for SelfCPUTime() < 30*time.Millisecond {
	}
	if got, err := self.CPUTime(); err != nil || got < 20*time.Millisecond {
		t.Errorf("CPU time: got %v, %v", got, err)
	}
	p := startScript(t, "echo; exec sleep 600")
	if err := p.Kill(); err != nil {
		t.Fatal(err)
	}
	if _, err := p.CPUTime(); err == nil {
		t.Error("got the CPU time of an exited process")
	}
}
