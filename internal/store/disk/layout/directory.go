package layout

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

// The names in a store's directory that are not Pebble's data.
const (
	LockFile     = "LOCK"       // Pebble's name for it
	LostAndFound = "lost+found" // The directory may be a mount point
	// UnsyncedFile exists while the WAL is written without syncs. It holds the boot ID, which
	// tells a killed process from a power failure. Releases up to 0.2.0 leave it empty.
	UnsyncedFile = "UNSYNCED"
	// CheckpointFile holds the state that the engine derived from the records before its last shutdown.
	CheckpointFile = "CHECKPOINT"
)

// ErrInUse means that the store is already open.
var ErrInUse = errors.New("the store is already open in this or another process")

// Directory is a directory on a file system. Its methods take names relative to it.
type Directory struct {
	FS   vfs.FS
	Path string
}

// Join returns the path of an entry.
func (d Directory) Join(name string) string { return d.FS.PathJoin(d.Path, name) }

// Child returns a subdirectory, which need not exist.
func (d Directory) Child(name string) Directory { return Directory{d.FS, d.Join(name)} }

// Parent returns the directory that contains this one.
func (d Directory) Parent() Directory { return Directory{d.FS, d.FS.PathDir(d.Path)} }

// Exists reports whether the directory has an entry. An error leaves that unknown.
func (d Directory) Exists(name string) (bool, error) {
	_, err := d.FS.Stat(d.Join(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// List treats a missing directory as empty.
func (d Directory) List() ([]string, error) {
	names, err := d.FS.List(d.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	slices.Sort(names)
	return names, err
}

// Create durably creates the directory, unless it exists.
func (d Directory) Create() error {
	err := d.FS.MkdirAll(d.Path, 0o700)
	if err == nil {
		err = d.Parent().Sync()
	}
	if err != nil {
		return fmt.Errorf("creating the directory: %w", err)
	}
	return nil
}

// Sync makes the directory's entries durable.
func (d Directory) Sync() error {
	f, err := d.FS.OpenDir(d.Path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Lock creates the directory if necessary, and locks it. It reports every failure to lock as ErrInUse, except a lack
// of permissions or space and a read-only file system.
func (d Directory) Lock() (*pebble.Lock, error) {
	if err := d.Create(); err != nil {
		return nil, err
	}
	lock, err := pebble.LockDirectory(d.Path, d.FS)
	if err == nil || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || pebblefs.IsDiskFull(err) {
		return lock, err
	}
	return nil, fmt.Errorf("%w (%w)", ErrInUse, err)
}

// Remove durably removes a file, if it exists.
func (d Directory) Remove(name string) error {
	if _, err := d.FS.Stat(d.Join(name)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := d.FS.Remove(d.Join(name)); err != nil {
		return err
	}
	return d.Sync()
}

// RemoveByPrefix durably removes the files and subdirectories whose names have a prefix.
func (d Directory) RemoveByPrefix(prefix string) error {
	names, err := d.List()
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
	if err != nil || len(names) == 0 {
		return err
	}
	for _, name := range names {
		if err := d.FS.RemoveAll(d.Join(name)); err != nil {
			return err
		}
	}
	return d.Sync()
}

// ReadFile returns a file's content. After an error, it returns the part that it has read.
func (d Directory) ReadFile(name string) ([]byte, error) {
	f, err := d.FS.Open(d.Join(name), vfs.SequentialReadsOption)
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

// WriteFile writes and syncs a file, but not the directory.
func (d Directory) WriteFile(name string, data []byte) error {
	f, err := d.FS.Create(d.Join(name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(bytes.Clone(data)) // A vfs.File may modify its argument
	return errors.Join(err, f.Sync(), f.Close())
}

// IsLostFile reports whether an error is about a file's existence or content. Other errors, such
// as a lack of permissions or file descriptors, do not indicate damage.
func IsLostFile(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EIO) ||
		errors.Is(err, syscall.EBADMSG) || errors.Is(err, syscall.EISDIR)
}
