package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// TestGoManual follows docs/reference/GO.md in a module outside the source tree. It then passes the program's
// data directory to "unkai serve" and back.
func TestGoManual(t *testing.T) {
	harness.RequireFullTier(t) // Another module compiles the whole product again
	t.Parallel()
	bash := testenv.RequireProgram(t, "bash", "bash")
	page, err := os.ReadFile(harness.RepoPath("docs/reference/GO.md"))
	if err != nil {
		t.Fatal(err)
	}
	firstBlock := func(language string) string {
		_, rest, _ := strings.Cut(string(page), "```"+language+"\n")
		block, _, _ := strings.Cut(rest, "```")
		return block
	}
	dir := t.TempDir()
	run := func(script string) string {
		t.Helper()
		cmd := exec.Command(bash, "-e", "-c", script)
		// The first run downloads a few go.mod files that building the tests does not need.
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "UNKAI_SRC="+harness.RepoPath("."), "GOWORK=off")
		var stderr strings.Builder
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, &stderr)
		}
		return strings.TrimSpace(string(out))
	}
	harness.BinaryPath(t)
	dir = run(firstBlock("sh") + "pwd")
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(firstBlock("go")), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range parseConsoleBlocks(string(page)) {
		if got := run(step.command); got != step.output {
			t.Fatalf("%s printed %q, want %q", step.command, got, step.output)
		}
	}

	cfg := harness.NewServerConfig(t, "disk")
	cfg.Dir = filepath.Join(dir, "data")
	server := cfg.Start(t)
	harness.Connect(t, server).ExpectReply(t, "incr runs 10\r\n", "12")
	server.SendSignal(t, syscall.SIGTERM)
	server.AwaitExit(t)
	if got := run("./hello"); got != "run 13" {
		t.Errorf("after unkai serve, the program printed %q", got)
	}
}
