package recovery

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

// storeKeys stores the keys with a prefix and the numbers below count.
func (c disasterCluster) storeKeys(m *harness.Member, prefix string, count, ttl int) {
	var request strings.Builder
	for i := range count {
		fmt.Fprintf(&request, "set %s%d 0 %d 1 noreply\r\nv\r\n", prefix, i, ttl)
	}
	harness.Connect(c.t, m.Process).ExpectReply(c.t, request.String(), "")
}

// runBackup updates a directory, and returns its held backups.
func (c disasterCluster) runBackup(m *harness.Member, dir string, flags ...string) (held []string) {
	c.t.Helper()
	c.MustRunCLI(m, append([]string{"backup", dir}, flags...)...)
	marks, err := filepath.Glob(filepath.Join(dir, "*", "held"))
	c.check(err)
	for _, mark := range marks {
		held = append(held, filepath.Dir(mark))
	}
	return held
}

func inBothBackupModes(t *testing.T, test func(c disasterCluster, flags ...string)) {
	t.Parallel()
	t.Run("single", func(t *testing.T) { test(newDisasterCluster(t, 1)) })
	t.Run("keep", func(t *testing.T) { test(newDisasterCluster(t, 1), "--keep=1") })
}

func TestNewKeysHideNoLoss(t *testing.T) {
	inBothBackupModes(t, func(c disasterCluster, flags ...string) {
		node, dir := c.Members[0], c.t.TempDir()
		c.storeKeys(node, "session:", 400, 3600)
		c.runBackup(node, dir, flags...)
		harness.Connect(c.t, node.Process).ExpectServed(c.t, "flush_all\r\n", "OK")
		c.storeKeys(node, "session:new", 400, 3600)
		c.runBackup(node, dir, flags...)
		held := c.runBackup(node, dir, flags...)
		if len(held) != 1 {
			c.t.Fatalf("the held backups are %q", held)
		}
		c.ExpectCLI(0, "stored 600 keys", node, "restore", held[0])
		c.expectAll(node, "old")
	})
}

func TestExpirationAndCachesHoldNoBackup(t *testing.T) {
	inBothBackupModes(t, func(c disasterCluster, flags ...string) {
		node, dir := c.Members[0], c.t.TempDir()
		c.MustRunCLI(node, "namespace", "set", "cache:", "--max-bytes=10MiB", "--evict", "--yes")
		c.storeKeys(node, "cache:", 1000, 0)
		c.storeKeys(node, "session:", 500, 2)
		c.runBackup(node, dir, flags...)
		c.MustRunCLI(node, "delete", "--prefix=cache:", "--yes")
		conn := harness.Connect(c.t, node.Process)
		harness.Eventually(c.t, "the sessions have expired", func() error {
			if reply := conn.MustRequest(c.t, "mg session:499\r\n"); !strings.HasPrefix(reply, "EN") {
				return harness.UnexpectedReply(reply)
			}
			return nil
		})
		c.MustRunCLI(node, "set", "durable", "v")
		if held := c.runBackup(node, dir, flags...); len(held) > 0 {
			c.t.Errorf("the held backups are %q", held)
		}
		c.ExpectCLI(0, "durable", node, "restore", dir, "--key=durable", "--print")
	})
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

func TestRestoreNamesKeysThatDiffer(t *testing.T) {
	c, dir := newDisasterCluster(t, 1), t.TempDir()
	node := c.Members[0]
	c.MustRunCLI(node, "backup", dir)
	c.ExpectCLI(0, "200 already existed", node, "restore", dir)
	c.MustRunCLI(node, "set", "key7", "new")
	for _, phrase := range []string{"1 differ", "key7", "--overwrite"} {
		c.ExpectCLI(1, phrase, node, "restore", dir)
	}
	c.MustRunCLI(node, "restore", dir, "--keep-existing")
	c.MustRunCLI(node, "restore", dir, "--overwrite")
	c.expectAll(node, "old")
}

func TestRestoreNamesNewestBackupWithKey(t *testing.T) {
	c, dir := newDisasterCluster(t, 1), t.TempDir()
	node := c.Members[0]
	var saved []string
	for _, key := range []string{"key0", "key1", "key2", "key3"} {
		c.MustRunCLI(node, "delete", key)
		_, rest, _ := strings.Cut(c.MustRunCLI(node, "backup", dir, "--keep=4"), "saved as ")
		saved = append(saved, strings.Fields(rest)[0])
	}
	for _, phrase := range []string{
		`["key1"] is ` + saved[0] + ":", `["key3"] is ` + saved[2] + ":", `["key0"] in no other backup`,
	} {
		c.ExpectCLI(1, phrase, node, "restore", dir, "--key=key0", "--key=key1", "--key=key3")
	}
	c.ExpectCLI(0, "stored 1 key", node, "restore", saved[0], "--key=key1")
}
