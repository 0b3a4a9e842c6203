package memcached

import (
	"fmt"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// Items expire in real time: not before their TTL, and they do not reappear.
func TestItemsExpireInRealTime(t *testing.T) {
	t.Parallel()
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		conn := harness.Connect(t, p)
		startTime := time.Now()
		conn.ExpectReply(t, "set k 0 2 1\r\nx\r\n", "STORED")
		conn.ExpectReply(t, fmt.Sprintf("set date 0 %d 1\r\nx\r\n", time.Now().Unix()+3), "STORED")
		conn.ExpectReply(t, "set touched 0 5 1\r\nx\r\ntouch touched 1000\r\n", "STORED\nTOUCHED")
		conn.ExpectReply(t, "set now 0 1000 1\r\nx\r\ngat 1 now\r\n", "STORED\nVALUE now 0 1\nx\nEND")
		conn.ExpectReply(t, "mg viv N2 v\r\n", "VA 0 W\n")
		conn.ExpectReply(t, "set counter 0 5 1\r\n5\r\nincr counter 1\r\nappend counter 0 0 1\r\n0\r\n", "STORED\n6\nSTORED")
		unexpired := map[string]bool{"k": true, "date": true, "now": true, "viv": true, "counter": true}
		for ; len(unexpired) > 0; harness.Pause(20 * time.Millisecond) {
			for key := range unexpired {
				found := conn.MustRequest(t, "mg "+key+"\r\n") != "EN"
				elapsed := time.Since(startTime)
				if !found {
					delete(unexpired, key)
				}
				switch {
				case !found && key != "now" && elapsed < 900*time.Millisecond:
					t.Fatalf("%s expired after only %v", key, elapsed)
				case found && elapsed > harness.WaitTimeout:
					t.Fatalf("%s still exists after %v", key, elapsed)
				}
			}
		}
		conn.ExpectReply(t, "get k date now viv counter\r\n", "END")
		conn.ExpectReply(t, "get touched\r\n", "VALUE touched 0 1\nx\nEND")
		conn.ExpectReply(t, "add k 0 0 1\r\ny\r\nget k\r\n", "STORED\nVALUE k 0 1\ny\nEND")
	})
}
