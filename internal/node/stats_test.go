package node_test

import (
	"strings"
	"testing"

	"unkai/internal/node"
)

// stats asks for a section of the command stats.
func (c *client) stats(section string) map[string]string {
	c.t.Helper()
	out := map[string]string{}
	for line := c.line(strings.TrimSpace("stats "+section) + "\r\n"); line != "END"; line = c.line("") {
		words := strings.SplitN(line, " ", 3)
		if len(words) != 3 || words[0] != "STAT" {
			c.t.Fatalf("stats %s: %q", section, line)
		}
		out[words[1]] = words[2]
	}
	return out
}

// Monitoring takes memcached's names for what they mean there.
func TestStatsMeanWhatTheyMeanInMemcached(t *testing.T) {
	c := dial(t, member(t, node.StoreMemory, t.TempDir()))
	for _, ask := range []string{
		"set a 0 0 1\r\n1\r\n", "set b 0 0 1\r\n1\r\n", "incr a 1\r\n", "delete b\r\n", "add a 0 0 1\r\n1\r\n", "touch a 100\r\n",
		"get b\r\n", "mg new N30\r\n", "version\r\n",
	} {
		c.line(ask)
	}
	general, slabs, items := c.stats(""), c.stats("slabs"), c.stats("items")
	for name, want := range map[string]string{
		"total_items": "3", "curr_items": "2", "get_flushed": "0", "get_expired": "0", "get_misses": "1", "evictions": "0", "store_no_memory": "0",
	} {
		if general[name] != want {
			t.Errorf("%s is %q, want %s", name, general[name], want)
		}
	}
	// The exporter for Prometheus computes with these, and fails when one is missing.
	for _, name := range []string{"cmd_set", "cas_hits", "cas_badval"} {
		if slabs["1:"+name] != general[name] {
			t.Errorf("1:%s is %q, want %q", name, slabs["1:"+name], general[name])
		}
	}
	if items["items:1:mem_requested"] == "" || slabs["1:mem_requested"] != "" {
		t.Error("mem_requested belongs to the items, and to nothing else")
	}
}
