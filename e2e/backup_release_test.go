package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Backups of the previous release restore and can be updated. That release refuses the new format,
// and its nodes work as source and target for everything but password hashes.
func TestBackupsOfEarlierRelease(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	forEachRelease(t, lastLevel3Release, func(t *testing.T, old string) {
		current := binaryPath(t)
		start := func(program string) *process {
			s := newServerConfig(t, "memory", "--buckets", "16")
			s.program = program
			return s.start(t)
		}
		expectContains := func(text, want string) {
			t.Helper()
			if !strings.Contains(text, want) {
				t.Errorf("%q lacks %q", text, want)
			}
		}
		source, dir, stream := start(old), filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "stream")
		restoreAndCheck := func(program, from string) *process {
			t.Helper()
			target := start(program)
			runProgram(t, 0, current, "restore", from, "--endpoint", target.addr)
			connect(t, target).expectReply(t, "mg a v\r\nmg b v\r\nmg c v\r\n", "VA 1\n2\nEN\nVA 1\n3")
			return target
		}
		conn := connect(t, source)
		conn.expectReply(t, "set a 0 0 1\r\n1\r\nset b 0 0 1\r\n1\r\nset c 0 0 1\r\n3\r\n", "STORED\nSTORED\nSTORED")
		runProgram(t, 0, old, "backup", dir, "--http", source.httpAddr)
		conn.expectReply(t, "set a 0 0 1\r\n2\r\ndelete b\r\n", "STORED\nDELETED")
		runProgram(t, 0, old, "backup", dir, "--http", source.httpAddr)
		saveStream := func(program string) {
			t.Helper()
			data, err := exec.Command(program, "backup", "-", "--http", source.httpAddr).Output()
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
		expectContains(runProgram(t, 1, current, "restore", dir, "--dry-run"), filepath.Base(parts[0])+": empty")
		runProgram(t, 0, old, "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes", "--http", source.httpAddr)
		runProgram(t, 0, current, "backup", dir, "--http", source.httpAddr)
		expectContains(runProgram(t, 0, old, "namespace", "list", "--http", restoreAndCheck(old, dir).httpAddr), "cart:")

		expectContains(runProgram(t, 1, old, "restore", dir, "--dry-run"), "newer release")
		expectContains(runProgram(t, 1, old, "backup", dir, "--http", source.httpAddr), "newer release")
		saveStream(current)
		expectContains(runProgram(t, 1, "sh", "-c", `"$0" restore - --dry-run <"$1"`, old, stream), "newer release")

		runProgram(t, 0, old, "user", "add", "ops", "--can", "operate", "--http", source.httpAddr)
		expectContains(runProgram(t, 1, current, "backup", dir, "--http", source.httpAddr), "lacks the password hashes of these users: ops")
		target := start("")
		expectContains(runProgram(t, 1, current, "restore", dir, "--endpoint", target.addr), `cannot restore user "ops"`)

		runProgram(t, 0, current, "user", "add", "ops", "--can", "operate", "--http", target.httpAddr)
		dir = filepath.Join(t.TempDir(), "backup")
		runProgram(t, 0, current, "backup", dir, "--http", target.httpAddr)
		expectContains(runProgram(t, 1, current, "restore", dir, "--endpoint", start(old).addr), "runs an older release")
	})
}
