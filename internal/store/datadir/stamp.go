package datadir

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A node that starts with --restored must know whether its directory is really a copy, or whether the flag
// has only stayed in its configuration. It saves a stamp while it runs, and compares it at the next start
// (recovery.RestoredFlag).

// Stamp returns a value that a copy of the directory's files does not share: the inode number and
// change time of the lock file. A snapshot of the whole volume does share it.
func (d *Directory) Stamp() (string, error) {
	var s unix.Stat_t
	if err := unix.Stat(d.lock.Name(), &s); err != nil {
		return "", fmt.Errorf("stat %s: %w", d.lock.Name(), err)
	}
	return fmt.Sprintf("%d.%d", s.Ino, s.Ctim.Nano()), nil
}

// RenewStamp durably changes the stamp, and returns the new one.
func (d *Directory) RenewStamp() (string, error) {
	if err := os.Chtimes(d.lock.Name(), time.Time{}, time.Now()); err != nil {
		return "", err
	}
	if err := d.lock.Sync(); err != nil {
		return "", err
	}
	return d.Stamp()
}
