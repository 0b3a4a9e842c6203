package e2e

import (
	"slices"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// A container sees only its own cgroup, and the limit is on the parent.
func TestMemoryLimitOfHiddenParentCgroup(t *testing.T) {
	t.Parallel()
	unshare := testenv.RequireProgram(t, "unshare", "util-linux")
	parent := newCgroup(t, "memory")
	if parent.isV2 {
		t.Skip("only cgroup v1 reveals the limit of a hidden parent")
	}
	parent.limitMemory(512 << 20)
	container := parent.newChild("container")
	hideParent := []string{unshare, "--mount", "sh", "-c", `mount --bind "$0" /sys/fs/cgroup/memory && exec "$@"`, container.dir}
	m := &member{dir: t.TempDir(), commandPrefix: slices.Concat(container.commandPrefix(), hideParent)}
	c := &cluster{t: t, members: []*member{m}}
	c.startNode(0, "")
	const want = `"msg":"detected a cgroup memory limit","limit":"512MiB"`
	if !strings.Contains(m.output.String(), want) {
		t.Errorf("the log lacks %s", want)
	}
}
