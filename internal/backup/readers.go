package backup

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// A restore holds a shared flock on the backup's directory itself, which also works if it cannot write there. An
// update takes the exclusive lock while it deletes files of that backup. It never waits for a restore. It leaves the
// files to a later update instead.

// errBeingRead means that a restore holds the lock of a backup.
var errBeingRead = errors.New("a restore is reading this backup")

// OpenIterator starts reading a backup directory. No update deletes its files until the Iterator is closed.
func OpenIterator(path string) (*Iterator, error) {
	lock, err := lockForReading(path)
	if err != nil {
		return nil, err
	}
	d, err := Open(path, false /* write */)
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	it := d.NewIterator()
	it.readLock = lock
	return it, nil
}

// lockForReading waits until no update is deleting files in a directory, and returns the lock.
func lockForReading(path string) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	for {
		// Any other error means that the file system has no locks. No update can then write to it (lockDirectory).
		if err := unix.Flock(int(dir.Fd()), unix.LOCK_SH); !errors.Is(err, unix.EINTR) {
			return dir, nil
		}
	}
}

// unlessRead calls remove while it keeps restores out of a backup. It returns errBeingRead if one has started.
func unlessRead(path string, remove func() error) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	err = unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	switch {
	case errors.Is(err, unix.EWOULDBLOCK):
		err = errBeingRead
	case err != nil:
		err = fmt.Errorf("lock %s: %w", path, err)
	default:
		err = remove()
	}
	return errors.Join(err, dir.Close())
}

// removeUnlessRead deletes files that the manifest no longer lists. It keeps them during a restore, which may have
// read an earlier manifest. The next complete update then deletes them.
func (d *Directory) removeUnlessRead(names []string) error {
	if len(names) == 0 {
		return nil
	}
	err := unlessRead(d.path, func() error { return d.removeFiles(names) })
	if errors.Is(err, errBeingRead) {
		return nil
	}
	return err
}
