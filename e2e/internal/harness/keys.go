package harness

import (
	"fmt"
	"slices"
	"strings"
)

// WriteKeys stores the keys "stays0", "stays1" and so on through the first node.
func (c *Cluster) WriteKeys(keys int) {
	c.T.Helper()
	conn := Connect(c.T, c.Members[0].Process)
	for k := range keys {
		value := fmt.Sprint("value", k)
		conn.ExpectServed(c.T, fmt.Sprintf("set stays%d 0 0 %d\r\n%s\r\n", k, len(value), value), "STORED")
	}
}

// CheckKeys checks that every node returns the keys that WriteKeys stored.
func (c *Cluster) CheckKeys(keys int) {
	c.T.Helper()
	for i, m := range c.Members {
		c.AwaitReady(m)
		conn := Connect(c.T, m.Process)
		for k := range keys {
			value := fmt.Sprint("value", k)
			conn.ExpectServed(c.T, fmt.Sprintf("get stays%d\r\n", k), fmt.Sprintf("VALUE stays%d 0 %d\n%s\nEND", k, len(value), value))
		}
		if c.T.Failed() {
			c.T.Fatalf("read through node %d", i+1)
		}
	}
}

// StoreKeys sets each of the space-separated keys to 1, through a node or gateway.
func (c *Cluster) StoreKeys(m *Member, keys string) {
	c.T.Helper()
	c.AwaitReady(m)
	conn := Connect(c.T, m.Process)
	for key := range strings.FieldsSeq(keys) {
		conn.ExpectServed(c.T, "set "+key+" 0 0 1\r\n1\r\n", "STORED")
	}
}

// ExpectListing checks the output of "unkai keys". want has all keys, sorted and separated by spaces.
func (c *Cluster) ExpectListing(m *Member, want string) {
	c.T.Helper()
	if got := strings.Join(slices.Sorted(strings.FieldsSeq(c.MustRunCLI(m, "keys"))), " "); got != want {
		c.T.Fatalf("the keys are %q, want %q", got, want)
	}
}
