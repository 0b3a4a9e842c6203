package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// RunProgram runs a command, checks its exit code, and returns its output on one line.
func RunProgram(t *testing.T, code int, program string, args ...string) string {
	t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if !hasExitCode(err, code) {
		t.Fatalf("%q: %v, want exit code %d:\n%s", args, err, code, out)
	}
	return strings.Join(strings.Fields(string(out)), " ")
}

// hasExitCode reports whether a command that returned err has run and exited with a code.
func hasExitCode(err error, code int) bool {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode() == code
	}
	return err == nil && code == 0
}

// MustRunProgram runs a command that must succeed.
func MustRunProgram(t testing.TB, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%q: %v: %s", args, err, out)
	}
}

// RunClient runs a client program, which must print "ok" last.
func RunClient(t *testing.T, p *Process, program string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*WaitTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil || !strings.HasSuffix(strings.TrimSpace(string(out)), "ok") {
		t.Errorf("against %s: %v\n%s", p.Name, err, out)
	}
}

// UseGlobalNodeModules lets Node.js programs load the packages that "npm install -g" has installed.
func UseGlobalNodeModules(t testing.TB) {
	t.Helper()
	if global, err := exec.Command(testenv.RequireProgram(t, "npm", "npm"), "root", "-g").Output(); err == nil {
		// Never unset the variable, because parallel tests share the environment.
		if err := os.Setenv("NODE_PATH", strings.TrimSpace(string(global))); err != nil {
			t.Fatal(err)
		}
	}
}

// RequireCondaProgram returns the path of a program that Debian lacks, or skips the test.
func RequireCondaProgram(t *testing.T, name string) string {
	env := os.Getenv("UNKAI_APPS_ENV")
	if env == "" {
		t.Skip("UNKAI_APPS_ENV is not set; .ci/run full sets it if micromamba is installed")
	}
	return filepath.Join(env, "bin", name)
}

// RunWithInput runs a command with a standard input. The error includes the command's output.
func RunWithInput(input []byte, command ...string) error {
	c := exec.Command(command[0], command[1:]...)
	c.Stdin = bytes.NewReader(input)
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%q: %w: %s", command, err, bytes.TrimSpace(out))
	}
	return nil
}
