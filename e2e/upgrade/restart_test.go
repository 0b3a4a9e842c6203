package upgrade

import (
	"testing"

	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// Nodes of both releases confirm that a restart is safe.
func TestRestartIsSafeBesideEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := startCluster(t, old, 3, "--buckets", "16")
		c.SwitchBinary(0, "")
		for _, m := range c.Members[:2] {
			c.AwaitCLIOutput(m, "a restart is safe", "status", "--restart-safe")
		}
	})
}
