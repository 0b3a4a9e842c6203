package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"unkai/internal/test/testenv"
)

// MountLoopDisk returns a new file system that can be frozen.
func MountLoopDisk(t *testing.T) string {
	if os.Getuid() != 0 {
		testenv.SkipOrFailInCI(t, "mounting a disk needs root")
	}
	dir, image := t.TempDir(), filepath.Join(t.TempDir(), "image")
	MustRunProgram(t, "mkfs.ext4", "-q", image, "8G")
	MustRunProgram(t, "mount", "-o", "loop", image, dir)
	t.Cleanup(func() { MustRunProgram(t, "umount", "--lazy", dir) })
	return dir
}

// FillDisk appends to the file at path until at most left bytes are free.
func FillDisk(t *testing.T, disk, path string, left int64) {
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
