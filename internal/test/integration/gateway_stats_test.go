package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

func statNames(reply string) (names []string) {
	for line := range strings.Lines(reply) {
		if words := strings.Fields(line); words[0] == "STAT" {
			names = append(names, words[1])
		}
	}
	return names
}

// A gateway answers every section that a node answers, and counts each key once.
func TestGatewayReportsClusterStats(t *testing.T) {
	testenv.SkipIfShort(t)
	_, all := startThreeMembers(t, "memory")
	send := dialGateway(t, startGateway(t, all[0], ""))
	const keys = 30
	for i := range keys {
		send(fmt.Sprintf("set stats:%d 0 0 1\r\nv\r\n", i), "STORED\r\n")
	}
	for end := time.Now().Add(testRequestTimeout); ; time.Sleep(10 * time.Millisecond) { // the third replica may lag
		got := send("stats\r\n", "END\r\n") + send("stats items\r\n", "END\r\n")
		if strings.Contains(got, fmt.Sprintf("STAT curr_items %d\r\n", keys)) && strings.Contains(got, fmt.Sprintf("STAT items:1:number %d\r\n", keys)) {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("the gateway does not report %d keys:\n%s", keys, got)
		}
	}
	for _, request := range []string{"stats\r\n", "stats items\r\n", "stats slabs\r\n"} {
		atGateway := statNames(send(request, "END\r\n"))
		for _, name := range statNames(sendCommands(t, all[0], request, "END\r\n")) {
			if !slices.Contains(atGateway, name) {
				t.Errorf("%q lacks %s at the gateway", request, name)
			}
		}
	}
	for request, want := range map[string]string{
		"stats": "STAT bytes_write ", "stats settings": "STAT maxbytes ", "stats cluster": "STAT nodes 3\r\n",
		"stats peers": ":up 1\r\n", "stats cachedump 1 0": "ITEM stats:7 [1 b; 0 s]\r\n",
	} {
		if got := send(request+"\r\n", "END\r\n"); !strings.Contains(got, want) {
			t.Errorf("%s lacks %q:\n%s", request, want, got)
		}
	}
}
