package upgrade

import (
	"path/filepath"
	"slices"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// Nodes of 0.6.0 cannot confirm that a restart is safe, and those of 0.7.0 cannot try new connections for it. They
// must not block a rolling upgrade.
func TestRestartIsSafeBesideEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, slices.Concat(release.LastLevel8, release.All[len(release.All)-1:]), func(t *testing.T, old string) {
		c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
		for i := range 3 {
			c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: old})
			c.StartNode(i, c.Members[0].Peer)
		}
		c.AwaitStable(3)
		c.SwitchBinary(0, "")
		for _, m := range c.Members[:2] {
			c.AwaitCLIOutput(m, "a restart is safe", "status", "--restart-safe")
		}
	})
}
