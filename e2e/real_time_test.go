package e2e

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// Items expire in real time: not before their TTL, and they do not reappear.
func TestItemsExpireInRealTime(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	forEachServer(t, func(t *testing.T, p *process) {
		conn := connect(t, p)
		startTime := time.Now()
		conn.expectReply(t, "set k 0 2 1\r\nx\r\n", "STORED")
		conn.expectReply(t, fmt.Sprintf("set date 0 %d 1\r\nx\r\n", time.Now().Unix()+3), "STORED")
		conn.expectReply(t, "set touched 0 5 1\r\nx\r\ntouch touched 1000\r\n", "STORED\nTOUCHED")
		conn.expectReply(t, "set now 0 1000 1\r\nx\r\ngat 1 now\r\n", "STORED\nVALUE now 0 1\nx\nEND")
		conn.expectReply(t, "mg viv N2 v\r\n", "VA 0 W\n")
		conn.expectReply(t, "set counter 0 5 1\r\n5\r\nincr counter 1\r\nappend counter 0 0 1\r\n0\r\n", "STORED\n6\nSTORED")
		unexpired := map[string]bool{"k": true, "date": true, "now": true, "viv": true, "counter": true}
		for ; len(unexpired) > 0; pause(20 * time.Millisecond) {
			for key := range unexpired {
				found := conn.mustRequest(t, "mg "+key+"\r\n") != "EN"
				elapsed := time.Since(startTime)
				if !found {
					delete(unexpired, key)
				}
				switch {
				case !found && key != "now" && elapsed < 900*time.Millisecond:
					t.Fatalf("%s expired after only %v", key, elapsed)
				case found && elapsed > waitTimeout:
					t.Fatalf("%s still exists after %v", key, elapsed)
				}
			}
		}
		conn.expectReply(t, "get k date now viv counter\r\n", "END")
		conn.expectReply(t, "get touched\r\n", "VALUE touched 0 1\nx\nEND")
		conn.expectReply(t, "add k 0 0 1\r\ny\r\nget k\r\n", "STORED\nVALUE k 0 1\ny\nEND")
	})
}
