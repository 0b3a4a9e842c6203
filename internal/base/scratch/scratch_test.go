package scratch

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestFileIsSyncedInSteps(t *testing.T) {
	dir := t.TempDir()
	f, err := Create(dir, 4*pageBytes)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if names, err := os.ReadDir(dir); len(names) > 0 || err != nil {
		t.Errorf("the directory has %v, %v", names, err)
	}
	errLost := errors.New("lost a write")
	f.fsync = func() error { return errLost }
	var synced []int
	// A small write changes a whole page.
	for i, size := range []int{3 * pageBytes, pageBytes, 1, 1, 1, 1, 9 * pageBytes, pageBytes} {
		if _, err := f.WriteAt(make([]byte, size), int64(i)<<20); errors.Is(err, errLost) {
			synced = append(synced, i)
		}
	}
	if want := []int{1, 5, 6}; !slices.Equal(synced, want) {
		t.Errorf("the writes %v were followed by an fsync, want %v", synced, want)
	}
}

func TestDirSkipsUnusableDirectories(t *testing.T) {
	usable, before := t.TempDir(), usualDirs
	defer func() { usualDirs = before }()
	missing := filepath.Join(usable, "missing")
	usualDirs = []string{missing, usable, t.TempDir()}
	for variable, want := range map[string]string{"": usable, missing: missing} {
		t.Setenv("TMPDIR", variable)
		if got := Dir(); got != want {
			t.Errorf("with TMPDIR=%s: got %s, want %s", variable, got, want)
		}
	}
}
