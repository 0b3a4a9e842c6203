package recovery

import (
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

// An import and its preview both skip an invalid line, report it, and exit with 1.
func TestImportPreviewSkipsInvalidLine(t *testing.T) {
	t.Parallel()
	const first, last = `{"key":"a","value":"1"}`, `{"key":"b","value":"2"}`
	file := harness.WriteTempConfig(t, "keys.jsonl", first+"\nnot JSON\n"+last+"\n")
	node := harness.NewServerConfig(t, "memory").Start(t)
	imported := harness.RunProgram(t, 1, harness.BinaryPath(t), "import", "json", file, "--endpoint", node.Addr)
	harness.Connect(t, node).ExpectReply(t, "get a b\r\n", "VALUE a 0 1\n1\nVALUE b 0 1\n2\nEND")
	printed := harness.RunProgram(t, 1, harness.BinaryPath(t), "import", "json", file, "--print")
	if !strings.Contains(printed, first) || !strings.Contains(printed, last) {
		t.Errorf("the preview lacks a valid line: %s", printed)
	}
	for _, out := range []string{imported, printed} {
		if !strings.Contains(out, "line 2") {
			t.Errorf("the invalid line is not reported: %s", out)
		}
	}
}
