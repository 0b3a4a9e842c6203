package security

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/internal/api"
)

func TestStatusReportsDataInMemory(t *testing.T) {
	t.Parallel()
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(mount.Tmpfs(t, 1<<30), link); err != nil {
		t.Fatal(err)
	}
	for store, want := range map[string]bool{"disk": true, "memory": false} {
		node := &harness.Member{Dir: filepath.Join(link, store)}
		c := &harness.Cluster{T: t, Members: []*harness.Member{node}, Flags: []string{"--store", store}}
		c.StartNode(0, "")
		findings := c.AwaitStatus(node).Findings
		if slices.ContainsFunc(findings, func(f api.Finding) bool { return f.Code == "data_volatile" }) != want {
			t.Errorf("--store %s: got %+v", store, findings)
		}
	}
}

// The mount is the one that systemd creates for PrivateTmp=yes, as in packaging/unkai.service.
func TestNodeRefusesPrivateTemporaryDirectory(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	private, visible := s.path("systemd-private-1f0e-unkai.service-Xy12/tmp"), s.path("var tmp")
	const script = `mkdir -p "$1" "$2" && mount --bind "$1" "$2" && exec "$3" serve --data "$2/unkai"`
	node := s.launchCommand(0, "unshare", "--mount", "sh", "-c", script, "sh", private, visible, harness.BinaryPath(t))
	harness.Eventually(t, "the node exits", func() error {
		if strings.Contains(node.Output.String(), serving) {
			t.Fatal("the node serves")
		}
		if !node.HasExited() {
			return harness.ErrNotYet
		}
		return nil
	})
	if code := node.AwaitExit(t); code != 2 || !strings.Contains(node.Output.String(), "/var/lib/unkai") {
		t.Errorf("exit code %d: %s", code, node.Output)
	}
}
