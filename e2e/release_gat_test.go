package e2e

import (
	"fmt"
	"syscall"
	"testing"
)

// A gat returns its value whichever releases its router and its coordinator run.
func TestGatAcrossReleases(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	forEachRelease(t, releases[5:], func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		c.growTo(3)
		restartNode(c, 0, "", syscall.SIGTERM)
		restartNode(c, 1, "", syscall.SIGTERM)
		for _, m := range c.members {
			conn := connect(t, m.process)
			for i := range 30 {
				key := fmt.Sprintf("k%02d", i)
				conn.expectReply(t, "set "+key+" 0 0 3\r\n"+key+"\r\n", "STORED")
				conn.expectReply(t, "gat 900 "+key+"\r\n", "VALUE "+key+" 0 3\n"+key+"\nEND")
			}
		}
	})
}
