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

// A power cut right after the start must not take the data directory away: the directory
// above each new one is synced, when that is there.
func TestANewDirectoryIsDurable(t *testing.T) {
	top := t.TempDir()
	path := filepath.Join(top, "a", "b", "data")
	var synced []string
	note := func(above string) error {
		entries, err := os.ReadDir(above)
		if err != nil || len(entries) != 1 {
			t.Errorf("%s has %v, %v", above, entries, err)
		}
		synced = append(synced, above)
		return nil
	}
	for range 2 { // there is nothing to sync the second time
		if err := create(path, note); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{top, filepath.Join(top, "a"), filepath.Join(top, "a", "b")}; !slices.Equal(synced, want) {
		t.Errorf("synced %v, want %v", synced, want)
	}
}

// So it is after a first start by root: whoever sees the error has to know what to do.
func TestTheDirectoryOfAnotherUser(t *testing.T) {
	path := t.TempDir()
	refused := func() (uint64, error) { return 0, fs.ErrPermission } // as the files would be, of a user who is not root
	if _, err := Open(path, "disk", refused); !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "the owner of "+path+" (chown -R)") {
		t.Error(err)
	}
}
