// Package cgroup limits the CPU time and the memory of a test's processes with control groups (cgroups).
// It needs Linux and root, and supports cgroup v1 and v2.
package cgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// Group limits the processes that a test starts in it.
type Group struct {
	t    *testing.T
	Dir  string // Under /sys/fs/cgroup
	IsV2 bool   // The machine uses cgroup v2
}

// New creates a cgroup with a controller, "cpu" or "memory". It is removed when the test ends, so
// the test must create it before it starts the processes.
func New(t *testing.T, controller string) Group {
	parent := "/sys/fs/cgroup"
	_, err := os.Stat(filepath.Join(parent, "cgroup.controllers"))
	isV2 := err == nil
	if !isV2 {
		parent = filepath.Join(parent, controller)
	}
	dir, err := os.MkdirTemp(parent, "unkai-e2e-")
	if err != nil {
		testenv.SkipOrFailInCI(t, "creating a cgroup needs root: %v", err)
	}
	g := Group{t: t, Dir: dir, IsV2: isV2}
	t.Cleanup(g.remove)
	return g
}

// NewChild creates a cgroup within g. It is removed when the test ends.
func (g Group) NewChild(name string) Group {
	g.Dir = filepath.Join(g.Dir, name)
	if err := os.Mkdir(g.Dir, 0o700); err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(g.remove)
	return g
}

func (g Group) remove() {
	harness.Eventually(g.t, "the cgroup is empty", func() error { return os.Remove(g.Dir) })
}

// set writes a control file, which has one name in cgroup v1 and another in v2.
func (g Group) set(v1, v2 string, value int) {
	name := v1
	if g.IsV2 {
		name = v2
	}
	if err := os.WriteFile(filepath.Join(g.Dir, name), fmt.Append(nil, value), 0o600); err != nil {
		g.t.Fatal(err)
	}
}

// LimitCPU limits the group to the CPU time of a number of cores.
func (g Group) LimitCPU(cores float64) { g.set("cpu.cfs_quota_us", "cpu.max", int(cores*100_000)) }

// LimitMemory limits the memory of the group.
func (g Group) LimitMemory(bytes int) { g.set("memory.limit_in_bytes", "memory.max", bytes) }

// CommandPrefix returns a command that executes its arguments in the cgroup.
func (g Group) CommandPrefix() []string {
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.Dir}
}

// NewSmallMember returns a member whose process will run in a new cgroup with 256 MiB of memory.
func NewSmallMember(t *testing.T) *harness.Member {
	group := New(t, "memory")
	group.LimitMemory(256 << 20)
	return &harness.Member{Dir: t.TempDir(), CommandPrefix: group.CommandPrefix()}
}
