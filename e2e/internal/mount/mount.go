// Package mount provides disks that a test can fill or freeze. A disk is a mounted file system, which
// is identified by its path and unmounted when the test ends. The package needs Linux and root.
package mount

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// Freezable mounts a new ext4 file system and returns its path. "fsfreeze --freeze" makes it hang.
func Freezable(t *testing.T) string {
	if os.Getuid() != 0 {
		testenv.SkipOrFailInCI(t, "mounting a disk needs root")
	}
	dir, image := t.TempDir(), filepath.Join(t.TempDir(), "image")
	harness.MustRunProgram(t, "mkfs.ext4", "-q", image, "8G")
	harness.MustRunProgram(t, "mount", "-o", "loop", image, dir)
	t.Cleanup(func() { harness.MustRunProgram(t, "umount", "--lazy", dir) })
	return dir
}

// Fill appends to the file at path until at most left bytes are free on the disk that holds it.
func Fill(t *testing.T, disk, path string, left int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	}()
	for block := make([]byte, 1<<20); freeBytes(t, disk) > left; {
		if _, err := f.Write(block); errors.Is(err, syscall.ENOSPC) {
			return
		} else if err != nil {
			t.Fatalf("filling the disk: %v", err)
		}
	}
}
