package cli

import (
	"context"
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"unkai/internal/cli/command"
	"unkai/internal/node"
)

func TestServeExplainsSandboxedDataDir(t *testing.T) {
	systemd := map[string]string{"INVOCATION_ID": "1"}
	for _, test := range []struct {
		env         map[string]string
		dir, failed string
		err         error
		want        string // The second line of the error, if any
	}{
		{systemd, "/usr/local/u", "/usr/local/u/lock", syscall.EROFS, "ReadWritePaths=/usr/local/u"},
		{systemd, "/home/a/u", "/home/a", syscall.EACCES, "ProtectHome=tmpfs and BindPaths=/home/a/u"},
		{systemd, "/srv/u", "/srv/u", syscall.EACCES, "install -d -o unkai -g unkai -m 700 /srv/u"},
		{nil, "/data", "/data/lock", syscall.EROFS, "mount a writable volume at /data"},
		{systemd, "/srv/u", "/etc/unkai.key", syscall.EACCES, ""},
	} {
		s := newTestApp()
		s.env = test.env
		s.start = func(context.Context, node.Config) (command.Server, error) {
			return nil, &fs.PathError{Op: "open", Path: test.failed, Err: test.err}
		}
		_, log := s.mustRun(t, exitFailed, "serve", "--data", test.dir, "--log-level", "error")
		if _, hint, _ := strings.Cut(log, "\n"); !strings.Contains(hint, test.want) || (hint == "") != (test.want == "") {
			t.Errorf("%s: got %q, want the hint %q", test.failed, log, test.want)
		}
	}
}
