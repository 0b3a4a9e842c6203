package provision

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"unkai/internal/base/atomicfile"
)

// A run of 'unkai init' first collects its files in memory. This file writes them, so that a failure or a
// concurrent run leaves no partly written file.

const (
	publicMode  fs.FileMode = 0o644
	privateMode fs.FileMode = 0o600
)

// pendingFile is a file to write. Its name is relative to the directory.
type pendingFile struct {
	name, text string
	mode       fs.FileMode
}

// lockIfExists excludes other runs until unlock is called. For a new directory, writeFiles does that.
func lockIfExists(dir string) (unlock func() error, err error) {
	if dir == "" {
		return nil, invalidf("the name of the directory is empty")
	}
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return func() error { return nil }, nil
	case err != nil:
		return nil, err
	case !info.IsDir():
		return nil, invalidf("%s is not a directory", dir)
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	// Any other error means that the file system cannot lock a directory.
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errors.Join(fmt.Errorf("another 'unkai init' is writing to %s", dir), f.Close())
	}
	return f.Close, nil
}

// stagedFiles holds files that are written but not yet renamed.
type stagedFiles struct {
	created []string // Temporary files and new directories, in order of creation
	files   []atomicfile.Staged
}

// writeFiles gives the files their names only after all of them are durable. If it fails before that,
// it removes what it has created. With isNew, it fails if another run creates dir first.
func writeFiles(dir string, isNew bool, files []pendingFile) error {
	var b stagedFiles
	if err := b.stage(dir, isNew, files); err != nil {
		for _, path := range slices.Backward(b.created) {
			err = errors.Join(err, os.Remove(path))
		}
		return err
	}
	for _, f := range b.files {
		if err := f.Commit(); err != nil {
			return err
		}
	}
	return nil
}

func (b *stagedFiles) stage(dir string, isNew bool, files []pendingFile) error {
	if isNew {
		if err := b.createDirectory(dir, 0o700); err != nil {
			return err
		}
	}
	for _, f := range files {
		path := filepath.Join(dir, f.name)
		if folder := filepath.Dir(path); !exists(folder) {
			if err := b.createDirectory(folder, 0o755); err != nil {
				return err
			}
		}
		staged, err := stageFile(path, f.mode, atomicfile.Text(f.text))
		if err != nil {
			return fmt.Errorf("write %s: %w", path, err)
		}
		b.created = append(b.created, staged.Name())
		b.files = append(b.files, staged)
	}
	return nil
}

// createDirectory also creates missing parents.
func (b *stagedFiles) createDirectory(path string, mode fs.FileMode) error {
	if parent := filepath.Dir(filepath.Clean(path)); !exists(parent) {
		if err := b.createDirectory(parent, 0o755); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, mode); err != nil {
		return err
	}
	b.created = append(b.created, path)
	return nil
}

// stageFile is a variable so that tests can replace it.
var stageFile = atomicfile.Stage
