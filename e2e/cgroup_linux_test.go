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

// newCgroup must be called before the test starts the processes.
func newCgroup(t *testing.T, controller string) cgroup {
	g, parent := cgroup{t: t}, "/sys/fs/cgroup"
	_, err := os.Stat(filepath.Join(parent, "cgroup.controllers"))
	if g.isV2 = err == nil; !g.isV2 {
		parent = filepath.Join(parent, controller)
	}
	if g.dir, err = os.MkdirTemp(parent, "unkai-e2e-"); err != nil {
		testenv.SkipOrFailInCI(t, "creating a cgroup needs root: %v", err)
	}
	t.Cleanup(func() { eventually(t, "the cgroup is empty", func() error { return os.Remove(g.dir) }) })
	return g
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
