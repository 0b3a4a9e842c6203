package e2e

import (
	"path/filepath"
	"testing"
)

// Nodes of the last release cannot confirm that a restart is safe. They must not block a rolling upgrade.
func TestRestartIsSafeBesideEarlierRelease(t *testing.T) {
	t.Parallel()
	forEachRelease(t, releases[len(releases)-1:], func(t *testing.T, old string) {
		c := &cluster{t: t, flags: []string{"--buckets", "16"}}
		for i := range 3 {
			c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), program: old})
			c.startNode(i, c.members[0].peer)
		}
		c.awaitStable(3)
		c.switchBinary(0, "")
		for _, m := range c.members[:2] {
			c.awaitCLIOutput(m, "a restart is safe", "status", "--restart-safe")
		}
	})
}
