package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"unkai/internal/test/testenv"
)

// cgroup limits the processes that a test starts in it.
type cgroup struct {
	t    *testing.T
	dir  string
	isV2 bool
}

// newCgroup creates a cgroup with a controller, "cpu" or "memory". It is removed when the test ends, so
// the test must create it before it starts the processes.
func newCgroup(t *testing.T, controller string) cgroup {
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
	g := cgroup{t: t, dir: dir, isV2: isV2}
	t.Cleanup(g.remove)
	return g
}

// newChild creates a cgroup within g. It is removed when the test ends.
func (g cgroup) newChild(name string) cgroup {
	g.dir = filepath.Join(g.dir, name)
	if err := os.Mkdir(g.dir, 0o700); err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(g.remove)
	return g
}

func (g cgroup) remove() {
	eventually(g.t, "the cgroup is empty", func() error { return os.Remove(g.dir) })
}

func (g cgroup) set(v1, v2 string, value int) {
	name := v1
	if g.isV2 {
		name = v2
	}
	if err := os.WriteFile(filepath.Join(g.dir, name), fmt.Append(nil, value), 0o600); err != nil {
		g.t.Fatal(err)
	}
}

func (g cgroup) limitCPU(cores float64) { g.set("cpu.cfs_quota_us", "cpu.max", int(cores*100_000)) }

func (g cgroup) limitMemory(bytes int) { g.set("memory.limit_in_bytes", "memory.max", bytes) }

// commandPrefix returns a command that executes its arguments in the cgroup.
func (g cgroup) commandPrefix() []string {
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.dir}
}

// newSmallMember returns a member whose process will have 256 MiB.
func newSmallMember(t *testing.T) *member {
	group := newCgroup(t, "memory")
	group.limitMemory(256 << 20)
	return &member{dir: t.TempDir(), commandPrefix: group.commandPrefix()}
}
