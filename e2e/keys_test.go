package e2e

import (
	"fmt"
	"slices"
	"strings"
)

func (c *cluster) writeKeys(keys int) {
	c.t.Helper()
	conn := connect(c.t, c.members[0].process)
	for k := range keys {
		value := fmt.Sprint("value", k)
		conn.expectServed(c.t, fmt.Sprintf("set stays%d 0 0 %d\r\n%s\r\n", k, len(value), value), "STORED")
	}
}

// checkKeys checks that every node returns the keys that writeKeys stored.
func (c *cluster) checkKeys(keys int) {
	c.t.Helper()
	for i, m := range c.members {
		c.awaitReady(m)
		conn := connect(c.t, m.process)
		for k := range keys {
			value := fmt.Sprint("value", k)
			conn.expectServed(c.t, fmt.Sprintf("get stays%d\r\n", k), fmt.Sprintf("VALUE stays%d 0 %d\n%s\nEND", k, len(value), value))
		}
		if c.t.Failed() {
			c.t.Fatalf("read through node %d", i+1)
		}
	}
}

func (c *cluster) storeKeys(m *member, keys string) {
	c.t.Helper()
	c.awaitReady(m)
	conn := connect(c.t, m.process)
	for key := range strings.FieldsSeq(keys) {
		conn.expectServed(c.t, "set "+key+" 0 0 1\r\n1\r\n", "STORED")
	}
}

func (c *cluster) expectListing(m *member, want string) {
	c.t.Helper()
	if got := strings.Join(slices.Sorted(strings.FieldsSeq(c.mustRunCLI(m, "keys"))), " "); got != want {
		c.t.Fatalf("the keys are %q, want %q", got, want)
	}
}
