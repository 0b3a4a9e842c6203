package limits

import (
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// A container sees only its own cgroup, and the limit is on the parent.
func TestMemoryLimitOfHiddenParentCgroup(t *testing.T) {
	t.Parallel()
	unshare := testenv.RequireProgram(t, "unshare", "util-linux")
	parent := cgroup.New(t, "memory")
	if parent.IsV2 {
		t.Skip("only cgroup v1 reveals the limit of a hidden parent")
	}
	parent.LimitMemory(512 << 20)
	container := parent.NewChild("container")
	hideParent := []string{unshare, "--mount", "sh", "-c", `mount --bind "$0" /sys/fs/cgroup/memory && exec "$@"`, container.Dir}
	m := &harness.Member{Dir: t.TempDir(), CommandPrefix: slices.Concat(container.CommandPrefix(), hideParent)}
	c := &harness.Cluster{T: t, Members: []*harness.Member{m}}
	c.StartNode(0, "")
	const want = `"msg":"detected a cgroup memory limit","limit":"512MiB"`
	if !strings.Contains(m.Output.String(), want) {
		t.Errorf("the log lacks %s", want)
	}
}
