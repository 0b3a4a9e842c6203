package integration_test

import (
	"strings"
	"testing"

	"unkai/internal/node"
)

// stats returns one section of the stats command.
func (c *client) stats(section string) map[string]string {
	c.t.Helper()
	out := map[string]string{}
	for line := c.roundTrip(strings.TrimSpace("stats "+section) + "\r\n"); line != "END"; line = c.roundTrip("") {
		words := strings.SplitN(line, " ", 3)
		if len(words) != 3 || words[0] != "STAT" {
			c.t.Fatalf("stats %s: %q", section, line)
		}
		out[words[1]] = words[2]
	}
	return out
}

// Monitoring tools expect memcached's stat names to keep their meaning.
func TestStatsMatchMemcachedSemantics(t *testing.T) {
	c := dial(t, startMember(t, node.StoreMemory, t.TempDir()))
	for _, request := range []string{
		"set a 0 0 1\r\n1\r\n", "set b 0 0 1\r\n1\r\n", "incr a 1\r\n", "delete b\r\n", "add a 0 0 1\r\n1\r\n", "touch a 100\r\n",
		"get b\r\n", "mg new N30\r\n", "version\r\n",
	} {
		c.roundTrip(request)
	}
	general, slabs, items := c.stats(""), c.stats("slabs"), c.stats("items")
	for name, want := range map[string]string{
		"total_items": "3", "curr_items": "2", "get_flushed": "0", "get_expired": "0", "get_misses": "1", "evictions": "0", "store_no_memory": "0",
	} {
		if general[name] != want {
			t.Errorf("%s is %q, want %s", name, general[name], want)
		}
	}
	// The Prometheus exporter computes with these and fails if one is missing.
	for _, name := range []string{"cmd_set", "cas_hits", "cas_badval"} {
		if slabs["1:"+name] != general[name] {
			t.Errorf("1:%s is %q, want %q", name, slabs["1:"+name], general[name])
		}
	}
	if items["items:1:mem_requested"] == "" || slabs["1:mem_requested"] != "" {
		t.Error("want mem_requested in stats items only")
	}
}
