package recovery

import (
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

// A node misses changes of the settings, and reconnects while a backup waits for its keys.
func TestBackupThroughIsolatedNodeHasFreshSettings(t *testing.T) {
	t.Parallel()
	network, dir := netns.New(t, 3), t.TempDir()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
	network.StartNodes(c)
	isolated, other := c.Members[0], c.Members[1]
	c.RunWhenReady(other, "user", "add", "removed", "--can=read")
	c.AwaitCLIOutput(isolated, "removed", "user", "list")
	network.SetPartition(t, netns.LinksBetween([]int{0}, []int{1, 2})...)
	c.MustRunCLI(other, "user", "remove", "removed", "--yes")
	c.MustRunCLI(other, "namespace", "set", "session:", "--max-ttl=1h", "--yes")

	hasRequested := make(chan struct{}, 1)
	proxy := startBackupProxy(t, isolated, func() bool {
		select {
		case hasRequested <- struct{}{}:
		default:
		}
		return true
	})
	var out string
	done := make(chan error, 1)
	go func() {
		var err error
		out, err = c.RunCLI(proxy, "backup", dir)
		done <- err
	}()
	select {
	case <-hasRequested:
	case err := <-done:
		t.Fatalf("the backup has ended early: %v\n%s", err, out)
	}
	network.SetPartition(t)
	if err := <-done; err != nil || !strings.Contains(out, "1 namespace, 0 indexes, 0 users") {
		t.Errorf("%v\n%s", err, out)
	}
}
