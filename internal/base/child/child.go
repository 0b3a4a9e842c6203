// Package child starts, measures and stops child processes for local clusters, benchmarks and
// tests. Each process has one goroutine, which waits for it to exit.
package child

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"unkai/internal/base/wait"
)

// Process is a running or exited child process.
type Process struct {
	Cmd *exec.Cmd
	// Exited is closed when the process has exited and Cmd.ProcessState is set.
	Exited <-chan struct{}
}

// Start starts cmd. On Linux, the kernel kills the child when this process exits.
func Start(cmd *exec.Cmd) (*Process, error) {
	killOnParentExit(cmd)
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // ProcessState has the exit status
		close(exited)
	}()
	return &Process{Cmd: cmd, Exited: exited}, nil
}

// StartLogged starts cmd and appends its output to the file at path.
func StartLogged(cmd *exec.Cmd, path string) (*Process, error) {
	log, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }() // The child has its own descriptor
	cmd.Stdout, cmd.Stderr = log, log
	return Start(cmd)
}

// ReadLogTail returns the last 1000 bytes of a file, or the text of the read error.
func ReadLogTail(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-1000):])
}

// HasExited reports whether the process has exited.
func (p *Process) HasExited() bool {
	select {
	case <-p.Exited:
		return true
	default:
		return false
	}
}

// Signal sends s to the process, unless it has exited.
func (p *Process) Signal(s os.Signal) error {
	if err := p.Cmd.Process.Signal(s); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() error {
	if err := p.Signal(syscall.SIGKILL); err != nil {
		return err
	}
	<-p.Exited
	return nil
}

// Stop shuts the process down gracefully, even if it is paused. After timeout, Stop kills the
// process and returns an error.
func (p *Process) Stop(timeout time.Duration) error {
	err := errors.Join(p.Signal(syscall.SIGCONT), p.Signal(syscall.SIGTERM))
	if wait.Receive(p.Exited, timeout) {
		return err
	}
	return errors.Join(err, errors.New("the process did not stop and was killed"), p.Kill())
}

// SelfCPUTime returns the CPU time of the calling process, without that of its children.
func SelfCPUTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // Cannot fail with these arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// FreeAddrs returns n distinct loopback addresses on which a child can listen.
//
// On Linux the host is derived from the process ID. Outgoing connections take their ephemeral ports
// on 127.0.0.1, so the ports stay free until the child binds them.
func FreeAddrs(n int) (addrs []string, err error) {
	host := "127.0.0.1"
	if pid := os.Getpid(); runtime.GOOS == "linux" {
		host = fmt.Sprintf("127.%d.%d.%d", 129+(pid>>16)&63, (pid>>8)&255, pid&255)
	}
	for range n {
		l, err := net.Listen("tcp", host+":0")
		if err != nil {
			return nil, fmt.Errorf("find a free port: %w", err)
		}
		defer l.Close() // The listeners stay open until the end, so that the ports differ
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, nil
}
