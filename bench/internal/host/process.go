// Package host starts server processes on this machine and measures their resource use. It runs
// only on Linux.
package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Group holds the processes of one system. Each has a log file in Dir.
type Group struct {
	Dir      string
	Procs    []*Process
	Cleanups []func() // Run before the processes are stopped
}

// Process is a running or exited server.
type Process struct {
	cmd  *exec.Cmd
	log  string
	done chan struct{}
}

// Start adds a process to the group. The kernel kills it if this process exits.
func (p *Group) Start(program string, args ...string) error {
	log := filepath.Join(p.Dir, fmt.Sprintf("%d.log", len(p.Procs)+1))
	f, err := os.Create(log)
	if err != nil {
		return fmt.Errorf("create a log file: %w", err)
	}
	defer func() { _ = f.Close() }()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = p.Dir, f, f
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", program, err)
	}
	proc := &Process{cmd: cmd, log: log, done: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // The log shows why it exited
		close(proc.done)
	}()
	p.Procs = append(p.Procs, proc)
	return nil
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() error {
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill: %w", err)
	}
	<-p.done
	return nil
}

// Stop sends SIGTERM to all processes and kills those that still run after five seconds.
func (p *Group) Stop() error {
	for _, f := range p.Cleanups {
		f()
	}
	for _, proc := range p.Procs {
		_ = proc.cmd.Process.Signal(syscall.SIGTERM) // It may have exited already
	}
	deadline := time.After(5 * time.Second)
	var errs []error
	for _, proc := range p.Procs {
		select {
		case <-proc.done:
		case <-deadline:
			errs = append(errs, proc.Kill())
			deadline = time.After(0)
		}
	}
	return errors.Join(errs...)
}

// LogTails returns the last 1000 bytes of each log.
func (p *Group) LogTails() string {
	var out strings.Builder
	for _, proc := range p.Procs {
		b, err := os.ReadFile(proc.log)
		if err != nil {
			b = []byte(err.Error())
		}
		fmt.Fprintf(&out, "%s:\n%s\n", proc.log, b[max(0, len(b)-1000):])
	}
	return out.String()
}

// CPUTime returns the total user and system CPU time of the processes.
func (p *Group) CPUTime() (sum time.Duration, err error) {
	for _, proc := range p.Procs {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", proc.cmd.Process.Pid))
		if err != nil {
			return 0, fmt.Errorf("read CPU time: %w", err)
		}
		d, err := parseStat(b)
		if err != nil {
			return 0, err
		}
		sum += d
	}
	return sum, nil
}

// parseStat reads utime and stime, the fields 14 and 15, in units of 10 ms.
// Field 2 is the name in parentheses and may contain anything.
func parseStat(b []byte) (sum time.Duration, err error) {
	fields := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:])
	if len(fields) < 13 {
		return 0, fmt.Errorf("read CPU time: %q is too short", b)
	}
	for _, f := range fields[11:13] {
		n, err := strconv.ParseInt(string(f), 10, 64)
		if err != nil {
			return 0, fmt.Errorf("read CPU time: %w", err)
		}
		sum += time.Duration(n) * 10 * time.Millisecond
	}
	return sum, nil
}

// SelfCPUTime returns the CPU time of the load generator.
func SelfCPUTime() (time.Duration, error) {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0, fmt.Errorf("read own CPU time: %w", err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), nil
}

// FreeAddrs returns n distinct free addresses on 127.0.0.1.
func FreeAddrs(ctx context.Context, n int) (out []string, err error) {
	for range n {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			return nil, fmt.Errorf("find a free port: %w", err)
		}
		defer func() { _ = l.Close() }()
		out = append(out, l.Addr().String())
	}
	return out, nil
}

// PortOf returns the port of a host:port address.
func PortOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

// ProgramVersion returns the first line of a program's version output.
func ProgramVersion(ctx context.Context, program string) string {
	for _, arg := range []string{"--version", "version"} {
		if b, err := exec.CommandContext(ctx, program, arg).Output(); err == nil {
			line, _, _ := strings.Cut(strings.TrimSpace(string(b)), "\n")
			return line
		}
	}
	return "unknown"
}

const attemptTimeout = 2500 * time.Millisecond

// WaitUntil retries check for up to a minute, until it succeeds.
func WaitUntil(ctx context.Context, condition string, p *Group, check func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		attemptCtx, cancelAttempt := context.WithTimeout(ctx, attemptTimeout)
		err := check(attemptCtx)
		cancelAttempt()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait until %s: %w\n%s", condition, err, p.LogTails())
		case <-time.After(100 * time.Millisecond):
		}
	}
}
