// Package atomicfile replaces files atomically and durably. After a crash, a file has its old or its new content.
package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Write replaces the file at path by the output of write. After an error, no new file remains.
func Write(path string, mode fs.FileMode, write func(io.Writer) error) error {
	staged, err := Stage(path, mode, write)
	if err != nil {
		return err
	}
	if err := staged.Commit(); err != nil {
		return errors.Join(err, staged.Discard())
	}
	return nil
}

// Staged is a durable file that does not have its final name yet.
type Staged struct{ temp, path string }

// Stage is the first half of Write, for a caller that has more to do before it replaces the file.
func Stage(path string, mode fs.FileMode, write func(io.Writer) error) (Staged, error) {
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+"-") // Mode 0600
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err // The temporary name means nothing to the user
	}
	if err != nil {
		return Staged{}, fmt.Errorf("create %s: %w", path, err)
	}
	staged := Staged{f.Name(), path}
	err = write(f)
	if err == nil {
		err = errors.Join(f.Chmod(mode), f.Sync(), SyncDir(dir))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return Staged{}, errors.Join(err, staged.Discard())
	}
	return staged, nil
}

// Name returns the temporary path.
func (s Staged) Name() string { return s.temp }

// Commit gives the file its final name.
func (s Staged) Commit() error {
	if err := os.Rename(s.temp, s.path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(s.path))
}

// Discard removes the file, unless Commit has renamed it.
func (s Staged) Discard() error {
	if err := os.Remove(s.temp); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Text returns a function for Write and Stage that writes text.
func Text(text string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	}
}

// SyncDir fsyncs a directory, so that the creation, renaming or removal of a file in it survives a power loss.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
