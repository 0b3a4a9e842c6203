package testenv

import (
	"os"
	"os/exec"
	"testing"
)

// SkipOrFailInCI skips a test because the machine lacks a prerequisite. CI (UNKAI_CI=1) must run
// every test, so there it fails the test instead.
func SkipOrFailInCI(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv("UNKAI_CI") == "1" {
		t.Fatalf("CI must not skip: "+format, args...)
	}
	t.Skipf(format, args...)
}

// RequireProgram returns the path of a program. If the program is missing, it calls SkipOrFailInCI.
func RequireProgram(t testing.TB, program, debianPackage string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		SkipOrFailInCI(t, "%s is missing (Debian: %s)", program, debianPackage)
	}
	return path
}
