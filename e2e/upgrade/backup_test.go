package upgrade

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// Backups of the previous release restore and can be updated. That release refuses the new format,
// and its nodes work as source and target for everything but password hashes.
func TestBackupsOfEarlierRelease(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.LastLevel3, func(t *testing.T, old string) {
		current := harness.BinaryPath(t)
		start := func(program string) *harness.Process {
			s := harness.NewServerConfig(t, "memory", "--buckets", "16")
			s.Program = program
			return s.Start(t)
		}
		expectContains := func(text, want string) {
			t.Helper()
			if !strings.Contains(text, want) {
				t.Errorf("%q lacks %q", text, want)
			}
		}
		source, dir, stream := start(old), filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "stream")
		restoreAndCheck := func(program, from string) *harness.Process {
			t.Helper()
			target := start(program)
			harness.RunProgram(t, 0, current, "restore", from, "--endpoint", target.Addr)
			harness.Connect(t, target).ExpectReply(t, "mg a v\r\nmg b v\r\nmg c v\r\n", "VA 1\n2\nEN\nVA 1\n3")
			return target
		}
		conn := harness.Connect(t, source)
		conn.ExpectReply(t, "set a 0 0 1\r\n1\r\nset b 0 0 1\r\n1\r\nset c 0 0 1\r\n3\r\n", "STORED\nSTORED\nSTORED")
		harness.RunProgram(t, 0, old, "backup", dir, "--http", source.HTTPAddr)
		conn.ExpectReply(t, "set a 0 0 1\r\n2\r\ndelete b\r\n", "STORED\nDELETED")
		harness.RunProgram(t, 0, old, "backup", dir, "--http", source.HTTPAddr)
		saveStream := func(program string) {
			t.Helper()
			data, err := exec.Command(program, "backup", "-", "--http", source.HTTPAddr).Output()
			if err := errors.Join(err, os.WriteFile(stream, data, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		saveStream(old)
		restoreAndCheck("", dir)
		restoreAndCheck("", stream)

		parts, err := filepath.Glob(filepath.Join(dir, "part-00003.*"))
		if err != nil || len(parts) != 1 || os.Truncate(parts[0], 0) != nil {
			t.Fatal(parts, err)
		}
		expectContains(harness.RunProgram(t, 1, current, "restore", dir, "--dry-run"), filepath.Base(parts[0])+": empty")
		harness.RunProgram(t, 0, old, "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes", "--http", source.HTTPAddr)
		harness.RunProgram(t, 0, current, "backup", dir, "--http", source.HTTPAddr)
		expectContains(harness.RunProgram(t, 0, old, "namespace", "list", "--http", restoreAndCheck(old, dir).HTTPAddr), "cart:")

		expectContains(harness.RunProgram(t, 1, old, "restore", dir, "--dry-run"), "newer release")
		expectContains(harness.RunProgram(t, 1, old, "backup", dir, "--http", source.HTTPAddr), "newer release")
		saveStream(current)
		expectContains(harness.RunProgram(t, 1, "sh", "-c", `"$0" restore - --dry-run <"$1"`, old, stream), "newer release")

		harness.RunProgram(t, 0, old, "user", "add", "ops", "--can", "operate", "--http", source.HTTPAddr)
		expectContains(harness.RunProgram(t, 1, current, "backup", dir, "--http", source.HTTPAddr), "lacks the password hashes of these users: ops")
		target := start("")
		expectContains(harness.RunProgram(t, 1, current, "restore", dir, "--endpoint", target.Addr), `cannot restore user "ops"`)

		harness.RunProgram(t, 0, current, "user", "add", "ops", "--can", "operate", "--http", target.HTTPAddr)
		dir = filepath.Join(t.TempDir(), "backup")
		harness.RunProgram(t, 0, current, "backup", dir, "--http", target.HTTPAddr)
		expectContains(harness.RunProgram(t, 1, current, "restore", dir, "--endpoint", start(old).Addr), "runs an older release")
	})
}
