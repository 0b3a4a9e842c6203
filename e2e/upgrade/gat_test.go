package upgrade

import (
	"fmt"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// A gat returns its value whichever releases its router and its coordinator run.
func TestGatAcrossReleases(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		c.GrowTo(3)
		restartNode(c, 0, "", syscall.SIGTERM)
		restartNode(c, 1, "", syscall.SIGTERM)
		for _, m := range c.Members {
			conn := harness.Connect(t, m.Process)
			for i := range 30 {
				key := fmt.Sprintf("k%02d", i)
				conn.ExpectReply(t, "set "+key+" 0 0 3\r\n"+key+"\r\n", "STORED")
				conn.ExpectReply(t, "gat 900 "+key+"\r\n", "VALUE "+key+" 0 3\n"+key+"\nEND")
			}
		}
	})
}
