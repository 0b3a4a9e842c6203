package manual

import (
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

// The command of docs/CONCEPTS.md finds a healthy cluster linearizable. Only the ports and the duration differ.
func TestVerifyRecipe(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
	c.GrowTo(3)
	endpoints := c.Endpoints()
	recipe := readShellBlocks(t, "CONCEPTS.md", "## Verify the guarantees")[0]
	recipe = strings.NewReplacer(
		"127.0.0.1:11211", endpoints[0],
		"127.0.0.1:11212", endpoints[1],
		"127.0.0.1:11213", endpoints[2],
		"--duration 1m", "--duration 1s",
	).Replace(recipe)

	sh := startShell(t, t.TempDir(), "UNKAI_HTTP="+c.Members[0].HTTPAddr)
	out := sh.runCommand(t, "{ "+recipe+"} 2>&1; echo exit $?")
	t.Log(out)
	if !strings.Contains(out, "\nlinearizable: ") || !strings.HasSuffix(out, "\nexit 0\n") {
		t.Error("the command did not report a linearizable history")
	}
}
