package cli

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A manifest of 0.6.0 has no key count. Its backup must still be held after a flush.
func TestBackupWithoutKeyCountIsHeld(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	current := filepath.Join(dir, "current")
	runExpecting(t, exitOK, "backup", current, httpFlag(n))
	text, err := os.ReadFile(filepath.Join(current, "backup.json"))
	if err != nil {
		t.Fatal(err)
	}
	text = bytes.Replace(text, []byte("  \"keys\": 100,\n"), nil, 1)
	sum := regexp.MustCompile(`"checksum": "[0-9a-f]+"`)
	text = sum.ReplaceAll(text, []byte(`"checksum": "`+strings.Repeat("0", 64)+`"`))
	text = sum.ReplaceAll(text, fmt.Appendf(nil, `"checksum": "%x"`, sha256.Sum256(text)))
	for _, name := range []string{"backup.json", "backup.copy.json"} {
		if err := os.WriteFile(filepath.Join(current, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	sendMemcached(t, n.ClientAddr().String(), "flush_all", "OK")
	runExpecting(t, exitOK, "backup", dir, "--keep=1", httpFlag(n))
	if all, err := filepath.Glob(filepath.Join(dir, "2*")); err != nil || len(all) != 2 {
		t.Errorf("the backups are %q", all)
	}
}
