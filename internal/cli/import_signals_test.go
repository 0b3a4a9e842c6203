package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"unkai/internal/cli/command"
)

func TestSignalInterruptsImportAndRestore(t *testing.T) {
	n := startNode(t)
	lines := strings.Repeat(`{"key":"k","value":"v"}`+"\n", 1000)
	file := writeTempFile(t, lines)
	runExpecting(t, exitOK, "set", "k", "v", httpFlag(n))
	stream, _ := newTestApp().mustRun(t, exitOK, "backup", "-", httpFlag(n))
	for name, c := range map[string]struct {
		in   string
		args []string
	}{
		"print a file":         {"", []string{"import", "json", file, "--print"}},
		"print stalled input":  {`{"key":`, []string{"import", "json", "-", "--print"}},
		"print stalled backup": {stream[:len(stream)-1], []string{"restore", "-", "--print"}},
		"check before header":  {"", []string{"restore", "-", "--dry-run"}},
		"check stalled backup": {stream[:len(stream)-1], []string{"restore", "-", "--dry-run"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stalled, inWriter := io.Pipe()
				defer func() { _ = inWriter.Close() }() // Closing a pipe never fails
				outReader, out := io.Pipe()
				defer func() { _ = out.Close() }() // Closing a pipe never fails
				s := newTestApp()
				a := &command.App{
					In: io.MultiReader(strings.NewReader(c.in), stalled), Out: out, Err: &s.err, Env: fakeEnv(nil),
					NotifySignals: func() (<-chan os.Signal, func()) { return s.signals, func() {} },
				}
				exited := make(chan int, 1)
				go func() { exited <- run(a, c.args) }()
				synctest.Wait() // The command blocks on its input or output
				s.signals <- syscall.SIGTERM
				synctest.Wait()
				go func() { _, _ = io.Copy(io.Discard, outReader) }() // Cannot fail
				synctest.Wait()
				if len(exited) == 0 {
					t.Fatal("the command ignored the signal")
				}
				code := <-exited
				message := s.err.String()
				if code != exitSignal+int(syscall.SIGTERM) || strings.Contains(message, "corrupt") {
					t.Errorf("exit code %d: %s", code, message)
				}
			})
		})
	}
}

// A shell passes a pipe by its path in 'unkai restore <(download)'. A command that ignores the signal hangs the test.
func TestSignalInterruptsReadOfNamedPipe(t *testing.T) {
	for _, args := range [][]string{{"import", "json", "--print"}, {"restore", "--dry-run"}} {
		t.Run(args[0], func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "pipe")
			if err := syscall.Mkfifo(path, 0o600); err != nil {
				t.Fatal(err)
			}
			s := newTestApp()
			exited := make(chan int, 1)
			go func() { exited <- s.run(append(args, path)...) }()
			stalled, err := os.OpenFile(path, os.O_WRONLY, 0) // Waits until the command opens the pipe
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = stalled.Close() }() // Nothing was written
			s.signals <- syscall.SIGTERM
			if code := <-exited; code != exitSignal+int(syscall.SIGTERM) {
				t.Errorf("exit code %d: %s", code, s.err.String())
			}
		})
	}
}

// Opening a named pipe blocks until it has a writer. A command that ignores the signal hangs the test.
func TestSignalInterruptsOpenOfNamedPipe(t *testing.T) {
	source := startNode(t).ClientAddr().String()
	for name, args := range map[string][]string{
		"json":            {"import", "json", "--print"},
		"kumofs":          {"import", "kumofs", "--print"},
		"redis":           {"import", "redis", "--print"},
		"redis login":     {"import", "redis", source, "--print", "--source-login"},
		"memcached login": {"import", "memcached", source, "--print", "--source-login"},
		"restore":         {"restore", "--dry-run"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "pipe")
			err := syscall.Mkfifo(path, 0o600)
			if err != nil {
				t.Fatal(err)
			}
			s := newTestApp()
			s.signals <- syscall.SIGINT
			s.mustRun(t, exitSignal+int(syscall.SIGINT), append(args, path)...)
		})
	}
}
