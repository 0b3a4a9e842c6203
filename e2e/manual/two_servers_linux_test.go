package manual

import (
	"testing"

	"unkai/e2e/internal/harness"
)

// With the setting of docs/CONCEPTS.md, one of two nodes serves alone.
func TestOneOfTwoServersSuffices(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
	c.GrowTo(2)
	survivor := c.Members[0]
	sh := startShell(t, t.TempDir(), "UNKAI_HTTP="+survivor.HTTPAddr)
	t.Log(sh.runCommand(t, readShellBlocks(t, "CONCEPTS.md", "### If you have only two servers")[0]))
	harness.Connect(t, c.Members[1].Process).ExpectServed(t, "set visits 0 0 1\r\n1\r\n", "STORED")

	c.KillLastNode()
	harness.Connect(t, survivor.Process).ExpectServed(t, "incr visits 1\r\n", "2")
}
