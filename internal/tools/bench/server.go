package bench

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"unkai/internal/base/child"
)

// startTimeout is how long a server may take to respond after its start.
// It can be long, because waitUntilReady returns at once if the process exits.
const startTimeout = 30 * time.Second

// server is a memcached or Unkai process that a comparison has started.
type server struct {
	ServerConfig
	version string      // From the version command
	tls     *tls.Config // Client configuration; nil without TLS
	name    string
	process *child.Process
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
	addrs, err := child.FreeAddrs(3)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Name, err)
	}
	s := &server{
		name:   spec.Name,
		Listen: addrs[0], HTTP: addrs[1], Peer: addrs[2], Dir: dir,
	}
	if spec.TLS {
		if s.tls, err = s.generateCert(); err != nil {
			return nil, fmt.Errorf("start %s: %w", spec.Name, err)
		}
	}
	args := spec.Command(s.ServerConfig)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = child.DisposableEnvironment()
	if s.process, err = child.StartLogged(cmd, s.logPath()); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Name, err)
	}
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
		case <-s.process.Exited:
			return s.checkRunning()
		case <-ctx.Done():
			return fmt.Errorf("start %s: no response: %w; its output: %s", s.name, err, child.ReadLogTail(s.logPath()))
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

func (s *server) logPath() string { return filepath.Join(s.Dir, "log") }

func (s *server) checkRunning() error {
	if !s.process.HasExited() {
		return nil
	}
	return fmt.Errorf("%s exited unexpectedly (%v); its output: %s",
		s.name, s.process.Cmd.ProcessState, child.ReadLogTail(s.logPath()))
}

// stop kills the process and removes its data directory.
func (s *server) stop() error {
	if err := errors.Join(s.process.Kill(), os.RemoveAll(s.Dir)); err != nil {
		return fmt.Errorf("stop %s: %w", s.name, err)
	}
	return nil
}
