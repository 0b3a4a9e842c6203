package bench

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

const (
	startTimeout   = 30 * time.Second
	maxOutputBytes = 4 << 10
)

type server struct {
	ServerConfig
	version string      // From the version command
	tls     *tls.Config // Client configuration; nil without TLS

	name   string
	cmd    *exec.Cmd
	output tailBuffer
	exited chan struct{} // closed when the process has ended
}

// startServer starts a server in a new subdirectory of dir and waits until it responds. The process
// is killed when ctx is done.
func startServer(ctx context.Context, spec ServerSpec, dir string) (_ *server, err error) {
	dir, err = os.MkdirTemp(dir, "unkai-bench-")
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Name, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	cfg, err := newServerConfig(dir)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Name, err)
	}
	var tlsConfig *tls.Config
	if spec.TLS {
		if tlsConfig, err = cfg.generateCert(); err != nil {
			return nil, fmt.Errorf("start %s: %w", spec.Name, err)
		}
	}
	args := spec.Command(cfg)
	s := &server{ServerConfig: cfg, tls: tlsConfig, name: spec.Name, exited: make(chan struct{})}
	s.cmd = exec.CommandContext(ctx, args[0], args[1:]...)
	s.cmd.Stdout, s.cmd.Stderr = &s.output, &s.output
	s.cmd.WaitDelay = time.Second
	if err := s.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Name, err)
	}
	go func() {
		_ = s.cmd.Wait() // ProcessState has the exit status
		close(s.exited)
	}()
	if err := s.waitUntilReady(ctx); err != nil {
		return nil, errors.Join(err, s.stop())
	}
	return s, nil
}

func (s *server) waitUntilReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		version, err := fetchVersion(ctx, s.Listen, s.tls)
		if err == nil {
			s.version = version
			return nil
		}
		select {
		case <-s.exited:
			return s.exitError()
		case <-ctx.Done():
			return fmt.Errorf("start %s: no response: %w; its output: %s", s.name, err, &s.output)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func fetchVersion(ctx context.Context, addr string, tlsConfig *tls.Config) (string, error) {
	conn, err := (&Workload{TLS: tlsConfig}).dial(ctx, addr, time.Second)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(time.Second)); err != nil {
		return "", err
	}
	if _, err := conn.Write([]byte("version\r\nstats\r\n")); err != nil {
		return "", err
	}
	r := bufio.NewReader(conn)
	line, err := r.ReadString('\n')
	if err != nil {
		return "", err
	}
	version, ok := strings.CutPrefix(strings.TrimSpace(line), "VERSION ")
	if !ok {
		return "", unexpectedReplyError("VERSION", []byte(line))
	}
	// Unkai reports its release only in stats. Other servers need not support that command.
	for lines := bufio.NewScanner(r); lines.Scan() && strings.HasPrefix(lines.Text(), "STAT "); {
		if release, ok := strings.CutPrefix(lines.Text(), "STAT unkai_version "); ok {
			version += "-unkai-" + release
		}
	}
	return version, nil
}

func (s *server) checkRunning() error {
	select {
	case <-s.exited:
		return s.exitError()
	default:
		return nil
	}
}

func (s *server) exitError() error {
	return fmt.Errorf("%s exited unexpectedly (%v); its output: %s", s.name, s.cmd.ProcessState, &s.output)
}

func (s *server) cpuTime() (time.Duration, error) { return processCPUTime(s.cmd.Process.Pid) }

// stop kills the process and removes its data directory.
func (s *server) stop() error {
	err := s.cmd.Process.Kill()
	if errors.Is(err, os.ErrProcessDone) {
		err = nil
	}
	<-s.exited
	if err = errors.Join(err, os.RemoveAll(s.Dir)); err != nil {
		return fmt.Errorf("stop %s: %w", s.name, err)
	}
	return nil
}

// tailBuffer keeps the last maxOutputBytes that were written to it.
type tailBuffer struct {
	mu  sync.Mutex
	buf []byte
}

func (t *tailBuffer) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, b...)
	if excess := len(t.buf) - maxOutputBytes; excess > 0 {
		t.buf = append(t.buf[:0], t.buf[excess:]...)
	}
	return len(b), nil
}

func (t *tailBuffer) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.buf) == 0 {
		return "nothing"
	}
	return string(t.buf)
}
