package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The parent of each new directory is fsynced, so that a power loss cannot remove the data
// directory.
func TestNewDirectoryIsDurable(t *testing.T) {
	top := t.TempDir()
	path := filepath.Join(top, "a", "b", "data")
	var synced []string
	recordSync := func(parent string) error {
		entries, err := os.ReadDir(parent)
		if err != nil || len(entries) != 1 {
			t.Errorf("%s has %v, %v", parent, entries, err)
		}
		synced = append(synced, parent)
		return nil
	}
	for range 2 { // there is nothing to sync the second time
		if err := mkdirAllDurable(path, recordSync); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{top, filepath.Join(top, "a"), filepath.Join(top, "a", "b")}; !slices.Equal(synced, want) {
		t.Errorf("synced %v, want %v", synced, want)
	}
}

func TestPermissionErrorHasHint(t *testing.T) {
	path := t.TempDir()
	denied := func() (uint64, error) { return 0, fs.ErrPermission } // stands in for files that root owns
	if _, err := Open(path, "disk", denied); !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "the owner of "+path+" (chown -R)") {
		t.Error(err)
	}
}
