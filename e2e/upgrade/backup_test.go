package upgrade

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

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

// The commands of both releases take turns on one directory, while the nodes are upgraded one at a time.
func TestBackupsDuringUpgrade(t *testing.T) {
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		current, dir := harness.BinaryPath(t), filepath.Join(t.TempDir(), "backup")
		c := startCluster(t, old, 3)
		s := &backupSubject{t: t, node: c.Members[0].Process, want: map[string]string{}}
		s.changeKeys(1, "first")
		for upgraded := 0; upgraded <= 3; upgraded++ {
			if upgraded > 0 {
				c.SwitchBinary(upgraded-1, "")
				c.AwaitStable(3)
				s.node = c.Members[0].Process
			}
			for i, program := range []string{old, current, current} {
				s.changeKeys(31+i, fmt.Sprint("v", upgraded, "x", i))
				s.changeKeys(41+4*upgraded+i, "")
				s.backUp(program, dir, old, current)
			}
		}
	})
}
