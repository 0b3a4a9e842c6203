package upgrade

import (
	"fmt"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// An earlier release does not maintain the due index. This version must still remove the keys that
// the earlier release wrote, although no client reads them.
func TestKeysOfEarlierReleaseExpire(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.All, func(t *testing.T, old string) {
		s := harness.NewServerConfig(t, "disk", "--buckets", "16")
		s.Program = old
		p := s.Start(t)
		conn := harness.Connect(t, p)
		conn.ExpectReply(t, "set permanent 0 0 1\r\nx\r\n", "STORED")
		for i := range 20 {
			conn.ExpectReply(t, fmt.Sprintf("set key%d 0 1 1\r\nx\r\n", i), "STORED")
		}
		p.Kill(t)
		s.Program = ""
		p = s.Start(t)
		conn = harness.Connect(t, p)
		harness.Eventually(t, "the keys expire", func() error {
			if items := conn.ReadStat(t, "curr_items"); items != "1" {
				return fmt.Errorf("the store has %s items", items)
			}
			return nil
		})
	})
}
