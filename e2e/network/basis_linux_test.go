package network

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// request sends memcached commands that each have a reply of one line, and returns the last reply.
func (c resetCluster) request(node int, key string, commands ...string) (reply string) {
	c.T.Helper()
	conn := harness.Connect(c.T, c.Members[node].Process)
	c.check(conn.SetDeadline(time.Now().Add(harness.WaitTimeout)))
	for _, command := range commands {
		_, err := io.WriteString(conn, strings.ReplaceAll(command, "KEY", key)+"\r\n")
		c.check(err)
		reply, err = conn.Reader.ReadString('\n')
		if c.check(err); strings.Contains(reply, "ERROR") {
			c.T.Fatalf("%s of %s: %s", command, key, reply)
		}
	}
	return strings.TrimSpace(reply)
}

// listValues returns a key's siblings, winner first.
func (c resetCluster) listValues(key string) (values []string) {
	type item struct {
		Value    []byte
		Siblings []item
	}
	_, body := c.Members[0].HTTPGet(c.T, "/v1/keys?values=true&prefix="+key)
	var page struct{ Keys []item }
	c.check(json.Unmarshal([]byte(body), &page))
	for _, it := range page.Keys {
		for _, sibling := range append([]item{it}, it.Siblings...) {
			values = append(values, strings.TrimSpace(string(sibling.Value)))
		}
	}
	return values
}

// A command replaces only the versions that it is based on, and a removal stays removed. Package causal tests every
// pair of commands. These pairs also pass through the protocols, a restore and a real partition.
func TestCommandsReplaceOnlyTheirBasis(t *testing.T) {
	c := startResetCluster(t)
	const main, isolated = 0, 4
	findKey := func(name string, isReplica bool) string {
		for i := 0; ; i++ {
			if key := fmt.Sprintf("cart:%s%d.", name, i); slices.Index(c.locate(key), isolated) < 3 == isReplica {
				return key
			}
		}
	}
	const create, extend = "set KEY 0 1000 3\r\nold", "touch KEY 9000"
	counter, cart, edited, restored := findKey("n", true), findKey("c", true), findKey("e", true), findKey("r", false)
	removed := map[string][2]string{ // The commands of both sides
		findKey("touch", true):      {"touch KEY -1", extend},
		findKey("gat", true):        {"gat -1 KEY", extend},
		findKey("mg", true):         {"mg KEY T-1", extend},
		findKey("invalidate", true): {"delete KEY", "md KEY I"},
	}
	removedByRedis := findKey("getex", true)

	c.request(main, restored, "add KEY 0 0 1\r\n0", "incr KEY 1000")
	c.AwaitReplicasEqual()
	backup := filepath.Join(t.TempDir(), "backup")
	c.MustRunCLI(c.Members[main], "backup", backup)
	c.request(main, restored, "delete KEY")
	c.MustRunCLI(c.Members[main], "restore", backup)
	for key := range removed {
		c.request(main, key, create)
	}
	c.request(main, removedByRedis, create)
	c.request(main, edited, create)
	c.AwaitReplicasEqual()

	c.isolate(isolated)
	c.request(main, counter, "set KEY 0 0 1\r\n1", "incr KEY 499")
	c.request(main, cart, "set KEY 0 0 3\r\negg")
	for key, commands := range removed {
		c.request(main, key, commands[0])
		c.request(isolated, key, commands[1])
	}
	c.redis(main, "GETEX", removedByRedis, "PXAT", "1")
	c.request(isolated, removedByRedis, extend)
	c.request(main, edited, "append KEY 0 0 2\r\ner")
	c.request(isolated, edited, "touch KEY 0")
	c.request(isolated, restored, "add KEY 0 0 1\r\n0", "incr KEY 5")
	c.request(isolated, counter, "set KEY 0 0 1\r\n1", "incr KEY 9")
	c.request(isolated, cart, "set KEY 0 0 4\r\nmilk")
	c.heal()

	if got := c.request(main, edited, "mg KEY t"); got != "HD t-1" {
		t.Errorf("%s: got %q, want no TTL", edited, got)
	}
	c.request(main, restored, "incr KEY 1")
	// A write time has a resolution of milliseconds, so either side can have written the winner.
	total := c.request(main, counter, "incr KEY 1")
	wantCounter := map[string][]string{"11": {"11", "500"}, "501": {"501", "10"}}[total]
	unread := c.listValues(cart)[1:]
	unique := strings.TrimPrefix(c.request(main, cart, "mg KEY c"), "HD c")
	c.request(main, cart, "md KEY C"+unique)
	c.AwaitReplicasEqual()
	want := map[string][]string{
		counter: wantCounter, cart: unread, edited: {"older"}, restored: {"1006"}, removedByRedis: nil,
	}
	for key := range removed {
		want[key] = nil
	}
	for key, values := range want {
		if got := c.listValues(key); !slices.Equal(got, values) {
			t.Errorf("%s: got %q, want %q", key, got, values)
		}
	}
}
