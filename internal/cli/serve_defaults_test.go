package cli

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// runServe runs 'unkai serve' with a fake node, which it stops at once.
func runServe(env map[string]string, args ...string) (p *fakeServer, code int, stderr string) {
	s, p := newTestApp(), new(fakeServer)
	s.env = env
	s.useServer(p, func() { s.signals <- syscall.SIGTERM })
	code = s.run(append([]string{"serve"}, args...)...)
	return p, code, s.err.String()
}

func TestQuorumsDefaultToMajority(t *testing.T) {
	for args, want := range map[string][2]int{
		"": {2, 2}, "--n 1": {1, 1}, "--n 4": {3, 3}, "--n 5": {3, 3},
		"--n 5 --r 2 --w 2": {2, 2}, "--n 5 --w 4": {3, 4},
	} {
		p, code, stderr := runServe(nil, strings.Fields(args)...)
		if got := [2]int{p.cfg.R, p.cfg.W}; code != exitOK || got != want {
			t.Errorf("%q: got R and W %v, want %v: %s", args, got, want, stderr)
		}
	}
}

func TestCheckVariableStartsNoServer(t *testing.T) {
	if _, code, stderr := runServe(map[string]string{"UNKAI_CHECK": "true"}); code != exitUsage {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

// The image sets UNKAI_DATA. A node there would miss the volume that is mounted at the file's directory.
func TestVariableCreatesNoNodeBesideConfiguredDirectory(t *testing.T) {
	empty, used := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(used, "node.json"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	file := writeTempFile(t, `data = "/var/lib/unkai"`)
	for _, test := range []struct {
		variable string
		args     []string
		want     int
	}{
		{empty, []string{"--config", file}, exitUsage},
		{empty, []string{"--config", file, "--data", empty}, exitOK},
		{empty, []string{"--config", writeTempFile(t, "weight = 2")}, exitOK},
		{used, []string{"--config", file}, exitOK},
	} {
		_, code, stderr := runServe(map[string]string{"UNKAI_DATA": test.variable}, test.args...)
		if code != test.want {
			t.Errorf("%+v: exit code %d: %s", test, code, stderr)
		}
	}
}
