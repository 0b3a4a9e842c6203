package e2e

import (
	"fmt"
	"testing"
)

// An earlier release does not maintain the due index. This version must still remove the keys that
// the earlier release wrote, although no client reads them.
func TestKeysOfEarlierReleaseExpire(t *testing.T) {
	t.Parallel()
	forEachRelease(t, releases, func(t *testing.T, old string) {
		s := newServerConfig(t, "disk", "--buckets", "16")
		for round := range 2 { // The second round follows a rollback
			s.program = old
			p := s.start(t)
			conn := connect(t, p)
			conn.expectReply(t, fmt.Sprintf("set permanent%d 0 0 1\r\nx\r\n", round), "STORED")
			for i := range 20 {
				conn.expectReply(t, fmt.Sprintf("set key%d 0 1 1\r\nx\r\n", i), "STORED")
			}
			p.kill(t)
			s.program = ""
			p = s.start(t)
			conn = connect(t, p)
			eventually(t, "the keys expire", func() error {
				if items := conn.readStat(t, "curr_items"); items != fmt.Sprint(round+1) {
					return fmt.Errorf("the store has %s items", items)
				}
				return nil
			})
			p.kill(t)
		}
	})
}
