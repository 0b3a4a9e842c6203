package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefs"
)

const (
	lockFile     = "LOCK"       // Pebble's name for it
	lostAndFound = "lost+found" // The directory may be a mount point
)

// directory is a directory on a file system. Its methods take names relative to it.
type directory struct {
	fs   vfs.FS
	path string
}

// directory returns the store's directory.
func (c *Config) directory() directory {
	if c.FS == nil {
		return directory{pebblefs.PrivateFS{FS: vfs.Default}, c.Dir}
	}
	return directory{c.FS, c.Dir}
}

func (d directory) join(name string) string { return d.fs.PathJoin(d.path, name) }

func (d directory) child(name string) directory { return directory{d.fs, d.join(name)} }

func (d directory) parent() directory { return directory{d.fs, d.fs.PathDir(d.path)} }

// exists reports whether the directory has an entry. An error leaves that unknown.
func (d directory) exists(name string) (bool, error) {
	_, err := d.fs.Stat(d.join(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// list treats a missing directory as empty.
func (d directory) list() ([]string, error) {
	names, err := d.fs.List(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	slices.Sort(names)
	return names, err
}

// create durably creates the directory, unless it exists.
func (d directory) create() error {
	err := d.fs.MkdirAll(d.path, 0o700)
	if err == nil {
		err = d.parent().sync()
	}
	if err != nil {
		return fmt.Errorf("creating the directory: %w", err)
	}
	return nil
}

func (d directory) sync() error {
	f, err := d.fs.OpenDir(d.path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// lock creates the directory if necessary, and locks it.
func (d directory) lock() (*pebble.Lock, error) {
	if err := d.create(); err != nil {
		return nil, err
	}
	lock, err := pebble.LockDirectory(d.path, d.fs)
	if err == nil || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || pebblefs.IsDiskFull(err) {
		return lock, err
	}
	return nil, fmt.Errorf("%w (%w)", ErrInUse, err)
}

// remove durably removes a file, if it exists.
func (d directory) remove(name string) error {
	if _, err := d.fs.Stat(d.join(name)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := d.fs.Remove(d.join(name)); err != nil {
		return err
	}
	return d.sync()
}

// removeByPrefix durably removes the files and subdirectories whose names have a prefix.
func (d directory) removeByPrefix(prefix string) error {
	names, err := d.list()
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names {
		if err := d.fs.RemoveAll(d.join(name)); err != nil {
			return err
		}
	}
	return d.sync()
}

// readFile returns a file's content. After an error, it returns the part that it has read.
func (d directory) readFile(name string) ([]byte, error) {
	f, err := d.fs.Open(d.join(name), vfs.SequentialReadsOption)
	if err != nil {
		return nil, err
	}
	var data bytes.Buffer
	info, err := f.Stat()
	if err == nil {
		data.Grow(int(info.Size()) + bytes.MinRead)
		_, err = data.ReadFrom(f)
	}
	return data.Bytes(), errors.Join(err, f.Close())
}

// writeFile writes and syncs a file, but not the directory.
func (d directory) writeFile(name string, data []byte) error {
	f, err := d.fs.Create(d.join(name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(bytes.Clone(data)) // A vfs.File may modify its argument
	return errors.Join(err, f.Sync(), f.Close())
}
