//go:build unix

package pebblefs

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func checkMode(t *testing.T, path string, want os.FileMode) {
	t.Helper()
	info, err := os.Stat(path)
	must(t, err)
	if info.Mode().Perm() != want {
		t.Errorf("%s has the mode %v, want %v", path, info.Mode().Perm(), want)
	}
}

// Each way to create a file makes it private. Only Create replaces an existing file, and other links keep its content.
func TestPrivateFSCreatesPrivateFiles(t *testing.T) {
	fs, dir := PrivateFS{vfs.Default}, filepath.Join(t.TempDir(), "store")
	must(t, fs.MkdirAll(dir, 0o777))
	checkMode(t, dir, 0o700)
	for name, open := range map[string]func(string) (io.Closer, error){
		"create": func(path string) (io.Closer, error) { return fs.Create(path, unspecified) },
		"open":   func(path string) (io.Closer, error) { return fs.OpenReadWrite(path, unspecified) },
		"lock":   fs.Lock,
	} {
		path := filepath.Join(dir, name)
		f, err := open(path)
		must(t, err)
		checkMode(t, path, 0o600)
		must(t, errors.Join(f.Close(), os.WriteFile(path, []byte("old"), 0o600), os.Link(path, path+".link")))
		f, err = open(path)
		must(t, err)
		must(t, f.Close())
		content, err := os.ReadFile(path)
		linked, linkErr := os.ReadFile(path + ".link")
		must(t, errors.Join(err, linkErr))
		isReplaced := len(content) == 0
		if name != "lock" && (string(linked) != "old" || isReplaced != (name == "create")) { // Pebble truncates a lock.
			t.Errorf("%s: the file has %q, and its link %q", name, content, linked)
		}
		if _, err := open(filepath.Join(dir, "missing", name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s in a missing directory returned %v", name, err)
		}
	}
}

// MakePrivate changes only a store or an empty directory, and in it only the regular files.
func TestMakePrivate(t *testing.T) {
	for marker, isStore := range map[string]bool{"MANIFEST-000001": true, "notes": false} {
		dir := t.TempDir()
		modes := map[string]os.FileMode{".": 0o755, marker: 0o640, "z.sst": 0o604, "z.log": 0o400, "sub": 0o755}
		must(t, os.Mkdir(filepath.Join(dir, "sub"), 0o700))
		for name, mode := range modes {
			if mode != 0o755 {
				must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
			}
			must(t, os.Chmod(filepath.Join(dir, name), mode))
		}
		must(t, MakePrivate(dir))
		for name, mode := range modes {
			if isStore && name != "sub" {
				mode &= 0o700
			}
			checkMode(t, filepath.Join(dir, name), mode)
		}
		empty := filepath.Join(dir, "sub")
		must(t, errors.Join(MakePrivate(empty), MakePrivate(filepath.Join(dir, "missing"))))
		checkMode(t, empty, 0o700)
		if MakePrivate(filepath.Join(dir, marker)) == nil {
			t.Error("a file was accepted as a store")
		}
	}
}
