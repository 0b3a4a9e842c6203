package upgrade

import (
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// Before 'upgrade finish', the topology cannot record a flush that spares keys.
func TestFlushAllSparesDatabasesBeforeFinish(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c, node := startSingleNode(t, old)
		c.SwitchBinary(0, "")
		c.AwaitReady(node)
		conn := harness.Connect(t, node.Process)
		conn.ExpectReply(t, "flush_all 3600\r\n", "OK")
		c.StoreKeys(node, "page")
		conn.ExpectReply(t, "flush_all\r\n", "OK")

		c.StoreKeys(node, "other @redis:2:lock")
		conn.ExpectReply(t, "flush_all\r\n", "OK")
		if reply := conn.MustRequest(t, "flush_all 3600\r\n"); !strings.Contains(reply, "unkai upgrade finish") {
			t.Errorf("the reply to a delayed flush is %q", reply)
		}
		c.SwitchBinary(0, old)
		c.AwaitReady(node)
		c.ExpectListing(node, "@redis:2:lock")
	})
}
