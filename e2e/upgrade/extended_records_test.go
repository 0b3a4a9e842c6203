package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// Touches split the records of a release without extended records, and keep their values.
func TestOldRecordsAreExtended(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.LastLevel4, func(t *testing.T, old string) {
		c, m := startSingleNode(t, old)
		values, ttl := map[string]string{}, 10_000
		writeAndRestart := func(program string) {
			conn := harness.Connect(t, m.Process)
			for _, repeats := range []int{1, 1000} {
				key := fmt.Sprint("key", len(values))
				values[key] = strings.Repeat(key, repeats)
				conn.ExpectReply(t, fmt.Sprintf("set %s 0 %d %d\r\n%s\r\n", key, ttl, len(values[key]), values[key]), "STORED")
			}
			ttl += 1000
			for key := range values {
				conn.ExpectReply(t, fmt.Sprintf("touch %s %d\r\n", key, ttl), "TOUCHED")
			}
			c.SwitchBinary(0, program)
			conn = harness.Connect(t, m.Process)
			for key, value := range values {
				conn.ExpectReply(t, "get "+key+"\r\n", fmt.Sprintf("VALUE %s 0 %d\n%s\nEND", key, len(value), value))
			}
		}
		for range 3 {
			writeAndRestart("")
		}
	})
}
