package pebblefs

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sparseFS is a file system whose preallocation succeeds without allocating anything.
type sparseFS struct{ vfs.FS }

type sparseFile struct{ vfs.File }

func (fs sparseFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, c)
	return sparseFile{f}, err
}

func (sparseFile) Preallocate(int64, int64) error { return nil }

// The ballast must occupy as much space as it claims, also after a restart, and must be able to release all of it.
func TestBallastOccupiesItsSize(t *testing.T) {
	const reserve = 2 * ballastFiles * minBallastFileSize
	for _, fs := range []vfs.FS{vfs.Default, sparseFS{vfs.Default}} {
		dir := t.TempDir()
		open := func() *Ballast {
			b, err := OpenBallast(fs, dir, reserve)
			if err != nil {
				t.Fatal(err)
			}
			return b
		}
		b := open()
		for range 2 {
			if err := b.Refill(3 * minBallastFileSize); err != nil {
				t.Fatal(err)
			}
		}
		if reopened := open(); b.Size() == 0 || reopened.Size() < b.Size() {
			t.Errorf("%T: the ballast has %d bytes, and %d after a restart", fs, b.Size(), reopened.Size())
		}
		for b.ReleaseFile(0) {
		}
		if names, err := fs.List(dir); err != nil || len(names) > 0 || b.Size() > 0 {
			t.Errorf("%T: %d bytes and the files %v remain: %v", fs, b.Size(), names, err)
		}
	}
}
