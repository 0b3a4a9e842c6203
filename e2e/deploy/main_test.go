//go:build deploy

// Package deploy runs the files in packaging/ under real Kubernetes, systemd and Docker.
// Run it with ".ci/run deploy", which starts each test through the script "isolate".
package deploy

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	commandTimeout = 20 * time.Minute // An image build compiles the program from scratch
	waitTimeout    = 3 * time.Minute
	pollInterval   = time.Second
)

func TestMain(m *testing.M) {
	if os.Getenv("UNKAI_DEPLOY_ISOLATED") == "" {
		fmt.Fprintln(os.Stderr, "these tests change the machine's network and files; run them with .ci/run deploy")
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// newCommand returns a Bash command that runs in the scratch directory. $REPO is the root of the
// repository, and $TESTDATA is this package's testdata.
func newCommand(ctx context.Context, script string) *exec.Cmd {
	const prelude = `TESTDATA="$PWD/testdata" REPO="$PWD/../.."; cd "$TMPDIR"; `
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", prelude+script)
	cmd.WaitDelay = time.Second
	return cmd
}

// try runs a script and returns its trimmed standard output. The error includes all output.
func try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := newCommand(ctx, script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func run(t *testing.T, script string) string {
	t.Helper()
	out, err := try(script)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func expectOutput(t *testing.T, script, want string) {
	t.Helper()
	if got := run(t, script); got != want {
		t.Fatalf("%s: got %q, want %q", script, got, want)
	}
}

func expectFailure(t *testing.T, script, message string) {
	t.Helper()
	if out, err := try(script); err == nil || !strings.Contains(err.Error(), message) {
		t.Fatalf("%s: got %q and %v, want a failure with %q", script, out, err, message)
	}
}

// awaitOutput repeats a script until it succeeds and its output contains want.
func awaitOutput(t *testing.T, script, want string) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(pollInterval) {
		out, err := try(script)
		if err == nil && strings.Contains(out, want) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: got %q and %v, want %q", script, out, err, want)
		}
	}
}

// startDaemon runs a command until the test ends, with its output in NAME.log.
func startDaemon(t *testing.T, name, command string) {
	t.Helper()
	log := filepath.Join(os.TempDir(), name+".log")
	cmd := newCommand(context.Background(), "exec "+command+" &>"+log)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // It may have exited.
		_ = cmd.Wait()
	})
	logOnFailure(t, "tail -n 8 "+log+" | cut -c 1-400")
}

// logOnFailure logs a script's output at the end of a test that has failed.
func logOnFailure(t *testing.T, script string) {
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := try("set +e; exec 2>&1; " + script)
			t.Logf("%s:\n%s", script, out)
		}
	})
}

// runStep runs a subtest on which the following ones depend.
func runStep(t *testing.T, name string, step func(*testing.T)) {
	t.Helper()
	if !t.Run(name, step) {
		t.FailNow()
	}
}

func startDocker(t *testing.T, flags string) {
	t.Helper()
	// Without --dns, containers would be given public DNS servers.
	startDaemon(t, "dockerd", "dockerd --dns 127.0.0.1 "+flags)
	awaitOutput(t, "docker version", "Server")
}
