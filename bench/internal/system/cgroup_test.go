package system

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"unkai/internal/base/child"
	"unkai/internal/test/testenv"
)

func TestKillRemovesCgroupOfServerThatHasForked(t *testing.T) {
	s := &Server{MemoryLimit: 64 << 20}
	enter, err := s.createMemoryCgroup()
	dirs := s.cgroups
	t.Cleanup(func() {
		if err := s.Kill(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		testenv.SkipOrFailInCI(t, "creating a cgroup needs root: %v", err)
	}
	cmd := exec.Command(enter[0], enter[1:]...)
	cmd.Args = append(cmd.Args, "sh", "-c", "sleep 60 & echo forked; wait")
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p, err := child.Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	s.Procs = append(s.Procs, p)
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		t.Fatal(err)
	}

	if err := s.Kill(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dirs[0], "cgroup.procs")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s still exists: %v", dirs[0], err)
	}
}
