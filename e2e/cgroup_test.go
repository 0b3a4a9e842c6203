package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"unkai/internal/test/testenv"
)

// Group limits the processes that a test starts in it.
type Group struct {
	t    *testing.T
	Dir  string
	IsV2 bool
}

// NewCgroup creates a cgroup with a controller, "cpu" or "memory". It is removed when the test ends, so
// the test must create it before it starts the processes.
func NewCgroup(t *testing.T, controller string) Group {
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
	Eventually(g.t, "the cgroup is empty", func() error { return os.Remove(g.Dir) })
}

func (g Group) set(v1, v2 string, value int) {
	name := v1
	if g.IsV2 {
		name = v2
	}
	if err := os.WriteFile(filepath.Join(g.Dir, name), fmt.Append(nil, value), 0o600); err != nil {
		g.t.Fatal(err)
	}
}

func (g Group) LimitCPU(cores float64) { g.set("cpu.cfs_quota_us", "cpu.max", int(cores*100_000)) }

func (g Group) LimitMemory(bytes int) { g.set("memory.limit_in_bytes", "memory.max", bytes) }

// CommandPrefix returns a command that executes its arguments in the cgroup.
func (g Group) CommandPrefix() []string {
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.Dir}
}

// NewSmallMember returns a member whose process will have 256 MiB.
func NewSmallMember(t *testing.T) *Member {
	group := NewCgroup(t, "memory")
	group.LimitMemory(256 << 20)
	return &Member{Dir: t.TempDir(), CommandPrefix: group.CommandPrefix()}
}
