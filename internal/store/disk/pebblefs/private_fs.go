package pebblefs

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// PrivateFS creates files that only their owner can read. Pebble's own file system leaves that
// to the umask, which belongs to the whole process.
type PrivateFS struct{ vfs.FS }

// createPrivate creates an empty file unless it exists. It never opens an existing file, because
// closing a lock file would release the process's lock.
func createPrivate(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// Create replaces a file. It does not truncate the old one, which may have other links.
func (p PrivateFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return p.OpenReadWrite(name, c)
}

// OpenReadWrite opens a file and creates it if necessary.
func (p PrivateFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if err := createPrivate(name); err != nil {
		return nil, err
	}
	return p.FS.OpenReadWrite(name, c, opts...)
}

// Lock locks a file and creates it if necessary.
func (p PrivateFS) Lock(name string) (io.Closer, error) {
	if err := createPrivate(name); err != nil {
		return nil, err
	}
	return p.FS.Lock(name)
}

// MkdirAll creates a directory and its parents.
func (p PrivateFS) MkdirAll(dir string, _ os.FileMode) error { return p.FS.MkdirAll(dir, 0o700) }

func (p PrivateFS) Unwrap() vfs.FS { return p.FS }

// MakePrivate removes group and world permissions from a store that release 0.2.0 or earlier created.
// It leaves a directory unchanged if that has entries but no manifest.
func MakePrivate(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	paths, isStore := []string{dir}, len(entries) == 0
	for _, entry := range entries {
		isStore = isStore || strings.HasPrefix(entry.Name(), "MANIFEST-")
		if entry.Type().IsRegular() {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}
	if !isStore {
		return nil
	}
	var first error
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil && info.Mode()&0o077 != 0 {
			err = os.Chmod(path, info.Mode()&^0o077)
		}
		first = cmp.Or(first, err)
	}
	return first
}
