package cli

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

func TestOfflineExportMatchesOnlineExport(t *testing.T) {
	testenv.SkipIfShort(t) // StartNode would skip only the subtest
	dir := t.TempDir()
	var online []string
	checkOutputVariable := func(t *testing.T, source string) {
		t.Helper()
		path := filepath.Join(t.TempDir(), "keys.jsonl")
		app := newTestApp()
		app.env = map[string]string{"UNKAI_OUTPUT": path}
		stdout, _ := app.mustRun(t, exitOK, "export", source)
		if text, err := os.ReadFile(path); stdout != "" || len(text) == 0 {
			t.Errorf("%s with UNKAI_OUTPUT: printed %q, and wrote %q: %v", source, stdout, text, err)
		}
	}
	t.Run("running", func(t *testing.T) {
		n := startNode(t, func(c *node.Config) { c.DataDir, c.Store = dir, node.StoreDisk })
		runExpecting(t, exitOK, "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes", httpFlag(n))
		for _, request := range []string{
			"set flushed 0 0 1\r\nx", "flush_all", "set a 7 86400 1\r\n1", "set b 0 0 1\r\n2", "delete b",
			"set cart:n 0 0 1\r\n5", "incr cart:n 2",
		} {
			sendMemcached(t, n.ClientAddr().String(), request+"\r\nmn", "MN")
		}
		online = sortedOutput(t, "export", httpFlag(n))
		checkContains(t, "output", runExpecting(t, exitFailed, "export", "--data", dir), "running node")
		app := newTestApp()
		app.env = map[string]string{"UNKAI_DATA": dir}
		app.mustRun(t, exitOK, "export", httpFlag(n))
		checkOutputVariable(t, httpFlag(n))
	})
	checkOutputVariable(t, "--data="+dir)
	if got := sortedOutput(t, "export", "--data", dir); len(got) != 2 || !slices.Equal(got, online) {
		t.Errorf("got %q, want %q", got, online)
	}
	if got := sortedOutput(t, "export", "--data", dir, "cart:"); !slices.Equal(got,
		[]string{`{"key":"cart:n","value":"7"}`}) {
		t.Errorf("got %s", got)
	}
	if err := os.RemoveAll(filepath.Join(dir, "store")); err != nil {
		t.Fatal(err)
	}
	checkContains(t, "output", runExpecting(t, exitFailed, "export", "--data", dir), "16 buckets not covered", "0-15")
}
