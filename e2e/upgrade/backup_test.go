package upgrade

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// The directories and streams of backup format 2 restore, and damage to them is found.
func TestBackupsWithoutFileList(t *testing.T) {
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
	})
}

// backupSubject is a cluster whose keys a test changes between backups.
type backupSubject struct {
	t    *testing.T
	node *harness.Process
	want map[string]string
}

// changeKeys sets or deletes every step-th key.
func (s *backupSubject) changeKeys(step int, value string) {
	s.t.Helper()
	var requests strings.Builder
	for i := 0; i < 600; i += step {
		key := fmt.Sprint("k", i)
		if s.want[key] = value; value == "" {
			delete(s.want, key)
			fmt.Fprintf(&requests, "delete %s noreply\r\n", key)
		} else {
			fmt.Fprintf(&requests, "set %s 0 0 %d noreply\r\n%s\r\n", key, len(value), value)
		}
	}
	harness.Connect(s.t, s.node).ExpectReply(s.t, requests.String(), "")
}

// backUp updates a directory with one program, and checks that each of the readers finds the cluster's keys in it.
func (s *backupSubject) backUp(program, dir string, readers ...string) {
	s.t.Helper()
	harness.RunProgram(s.t, 0, program, "backup", dir, "--http", s.node.HTTPAddr)
	for _, reader := range readers {
		got := map[string]string{}
		for _, match := range printedKey.FindAllStringSubmatch(harness.RunProgram(s.t, 0, reader, "restore", dir, "--print"), -1) {
			got[match[1]] += match[2]
		}
		if !maps.Equal(got, s.want) {
			s.t.Fatalf("%s reads %v, want %v", reader, got, s.want)
		}
	}
}

var printedKey = regexp.MustCompile(`"key":"(\w+)","value":"(\w+)"`)

// The directory of each release restores, and this release updates it after the upgrade.
func TestBackupsOfEveryRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.WithNamespaces, func(t *testing.T, old string) {
		current, dir := harness.BinaryPath(t), filepath.Join(t.TempDir(), "backup")
		config := harness.NewServerConfig(t, "disk", "--buckets", "16")
		config.Program = old
		s := &backupSubject{t: t, node: config.Start(t), want: map[string]string{}}
		s.changeKeys(1, "first")
		s.backUp(old, dir, current)
		s.changeKeys(50, "second")
		s.changeKeys(70, "")
		s.backUp(old, dir, current)

		target := &backupSubject{t: t, node: harness.NewServerConfig(t, "memory", "--buckets", "16").Start(t), want: s.want}
		harness.RunProgram(t, 0, current, "restore", dir, "--endpoint", target.node.Addr)
		target.backUp(current, t.TempDir(), current)

		s.node.StopGracefully(t)
		config.Program = ""
		s.node = config.Start(t)
		for _, value := range []string{"third", ""} {
			s.changeKeys(30, value)
			s.backUp(current, dir, current)
		}
	})
}

// The commands of both releases take turns on one directory, while the nodes are upgraded one at a time.
func TestBackupsDuringUpgrade(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		current, dir := harness.BinaryPath(t), filepath.Join(t.TempDir(), "backup")
		c := startCluster(t, old, 3, "--buckets", "16")
		s := &backupSubject{t: t, node: c.Members[0].Process, want: map[string]string{}}
		s.changeKeys(1, "first")
		for upgraded := 0; upgraded <= 3; upgraded++ {
			if upgraded > 0 {
				c.SwitchBinary(upgraded-1, "")
				c.AwaitStable(3)
				s.node = c.Members[0].Process
			}
			for i, program := range []string{old, old, current, current} {
				s.changeKeys(31+i, fmt.Sprint("v", upgraded, "x", i))
				s.changeKeys(41+4*upgraded+i, "")
				s.backUp(program, dir, old, current)
			}
		}
		c.MustRunCLI(c.Members[0], "upgrade", "finish", "--yes")
		s.backUp(current, dir, current)
		out := harness.RunProgram(t, 1, old, "backup", dir, "--http", s.node.HTTPAddr)
		if !strings.Contains(out, "newer release") {
			t.Errorf("the old command has printed %q", out)
		}
	})
}
