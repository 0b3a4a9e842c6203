package recovery

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestLastBackupBeforeFlushOutlastsADecline(t *testing.T) {
	c, dir := newDisasterCluster(t, 1), t.TempDir()
	node := c.Members[0]
	client, keys := c.clientOf(node), disasterKeys
	for _, remaining := range []int{200, 174, 150, 130} {
		for ; keys > remaining; keys-- {
			c.check(client.Delete(disasterKey(keys - 1)))
		}
		c.MustRunCLI(node, "backup", dir, "--keep=7")
	}
	harness.Connect(t, node.Process).ExpectServed(t, "flush_all\r\n", "OK")
	for range 7 {
		c.MustRunCLI(node, "backup", dir, "--keep=7")
	}
	c.ExpectCLI(0, fmt.Sprint(keys, " yes"), node, "backup", dir, "--list")
}

func TestDeletedValueLeavesKeptBackups(t *testing.T) {
	c, dir := newDisasterCluster(t, 1), t.TempDir()
	node := c.Members[0]
	c.MustRunCLI(node, "set", "person", "secret")
	c.MustRunCLI(node, "backup", dir, "--keep=2")
	c.MustRunCLI(node, "delete", "person")
	for range 2 {
		c.MustRunCLI(node, "backup", dir, "--keep=2")
	}
	paths, err := filepath.Glob(filepath.Join(dir, "*", "*"))
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		if data, err := os.ReadFile(path); err != nil || bytes.Contains(data, []byte("secret")) {
			t.Errorf("%s has the deleted value, or is unreadable: %v", path, err)
		}
	}
}
