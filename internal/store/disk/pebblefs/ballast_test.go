package pebblefs

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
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

// ballastFile is the size of a new ballast file in these tests, and ballastTarget that of all of them.
const (
	ballastFile   = minBallastFileSize
	ballastTarget = ballastFiles * ballastFile
)

// writeBallast creates ballast files of the given sizes. It omits those with a negative size.
func (d *testDisk) writeBallast(sizes ...int) {
	for i, size := range sizes {
		if size >= 0 {
			d.writeFile(fmt.Sprint("store/", BallastPrefix, i), make([]byte, size))
		}
	}
}

// openBallast returns a ballast whose files have the given sizes.
func (d *testDisk) openBallast(sizes ...int) *Ballast {
	d.writeBallast(sizes...)
	b, err := OpenBallast(d, "store", 2*ballastTarget)
	must(d.t, err)
	return b
}

// checkBallast fails unless the ballast and its files have the given size.
func (d *testDisk) checkBallast(b *Ballast, want int, context ...any) {
	d.t.Helper()
	if onDisk := d.sizeOf("store/" + BallastPrefix); b.Size() != uint64(want) || onDisk != int64(want) {
		d.t.Errorf("%v: the ballast has %d bytes and its files have %d, want %d", context, b.Size(), onDisk, want)
	}
}

// A store keeps its ballast files up to the first that is missing, empty or excessive. It removes the rest, and no
// other file.
func TestOpenBallastKeepsUsableFiles(t *testing.T) {
	for _, c := range []struct {
		sizes []int
		want  int
	}{
		{[]int{10, 20}, 30}, {[]int{10, -1, 20}, 10}, {[]int{10, 0, 20}, 10},
		{[]int{ballastTarget, ballastFile, 1}, ballastTarget + ballastFile},
	} {
		disk := newTestDisk(t)
		disk.writeFile("store/000001.sst", []byte("data"))
		disk.checkBallast(disk.openBallast(c.sizes...), c.want, c.sizes)
		if disk.readFile("store/000001.sst") != "data" {
			t.Error("another file was removed")
		}
	}
	failEachCall(t, func(disk *testDisk) func(*string) {
		disk.writeBallast(-1, 10)
		return func(failed *string) {
			if _, err := OpenBallast(disk, "store", 2*ballastTarget); (err == nil) != (*failed == "") {
				t.Errorf("%q has failed: got %v", *failed, err)
			}
		}
	})
}

// Refill stops at the target, and leaves at least one file's worth of space free.
func TestRefillStaysWithinTargetAndFreeSpace(t *testing.T) {
	for _, c := range []struct{ size, free, want int }{
		{-1, 2*ballastFile - 1, 0}, {-1, 2 * ballastFile, ballastFile}, {-1, 3 * ballastFile, 2 * ballastFile},
		{ballastTarget - ballastFile, 1 << 30, ballastTarget},
	} {
		disk := newTestDisk(t)
		b := disk.openBallast(c.size)
		must(t, b.Refill(uint64(c.free)))
		disk.checkBallast(b, c.want, c)
	}
	disk := newTestDisk(t)
	disk.failCalls("create", errInjected)
	disabled, err := OpenBallast(disk, "store", 0)
	must(t, errors.Join(err, disabled.Refill(1<<30)))
}

// Without preallocation, Refill writes and syncs one file at a time. After an error it leaves no incomplete file.
func TestRefillSurvivesEachFailedCall(t *testing.T) {
	const size = 128 << 10
	for _, preallocateErr := range []error{nil, errors.ErrUnsupported, syscall.ENOSPC} {
		failEachCall(t, func(disk *testDisk) func(*string) {
			b, err := OpenBallast(disk, "store", 2*ballastFiles*size)
			must(t, err)
			return func(failed *string) {
				inject := disk.inject
				disk.inject = func(call string) error {
					if strings.HasPrefix(call, "preallocate") && preallocateErr != nil {
						return preallocateErr
					}
					if strings.HasPrefix(call, "remove") {
						return nil
					}
					return inject(call)
				}
				err, want := b.Refill(2*size), size
				calls := disk.takeCalls("sync")
				canFallBack := preallocateErr == nil && (opOf(*failed) == "preallocate" || opOf(*failed) == "overwrite")
				if IsDiskFull(preallocateErr) || (*failed != "" && !canFallBack) {
					want = 0
				}
				isWritten := preallocateErr != nil || canFallBack
				if (err == nil) != (want > 0) || (err == nil && isWritten && len(calls) == 0) {
					t.Errorf("preallocation returns %v, %q has failed: got %v and %q",
						preallocateErr, *failed, err, calls)
				}
				disk.checkBallast(b, want, preallocateErr, *failed)
			}
		})
	}
	disk := newTestDisk(t)
	b := disk.openBallast()
	disk.failCalls("preallocate", errors.ErrUnsupported)
	must(t, b.Refill(1<<30))
	disk.checkBallast(b, ballastFile)
}

// ReleaseFile counts a file as released once it is removed, and then syncs the directory.
func TestReleaseFileSurvivesEachFailedCall(t *testing.T) {
	failEachCall(t, func(disk *testDisk) func(*string) {
		b := disk.openBallast(10, 20)
		return func(failed *string) {
			isReleased, want := b.ReleaseFile(0), 10
			if opOf(*failed) == "remove" {
				want = 30
			}
			disk.checkBallast(b, want, *failed)
			if isReleased != (want == 10) || (*failed == "" && len(disk.takeCalls("sync")) != 1) {
				t.Errorf("%q has failed: released is %t, or the directory was not synced", *failed, isReleased)
			}
		}
	})
}

// A removed file of the store becomes ballast if the ballast is short, and the file is neither tiny nor too large.
func TestRemovedFileBecomesBallast(t *testing.T) {
	for _, c := range []struct {
		ballast, size int
		dir, failing  string
		isAdopted     bool
	}{
		{1, minBallastFileSize, "store", "none", true},
		{1, minBallastFileSize - 1, "store", "none", false},
		{1, minBallastFileSize, "other", "none", false},
		{1, minBallastFileSize, "store", "rename", false},
		{ballastTarget, ballastFile, "store", "none", false},
		{ballastTarget - 1, ballastFile + 1, "store", "none", true},
		{ballastTarget - 1, ballastFile + 2, "store", "none", false},
	} {
		disk, name := newTestDisk(t), c.dir+"/000001.sst"
		g := disk.newGuard()
		g.Ballast = disk.openBallast(c.ballast)
		disk.writeFile(name, make([]byte, c.size))
		disk.failCalls(c.failing, errInjected)
		must(t, g.Remove(name))
		if disk.readFile(name) != "missing" {
			t.Errorf("%+v: the file remains", c)
		}
		if c.isAdopted {
			c.ballast += c.size
		}
		disk.checkBallast(g.Ballast, c.ballast, c)
	}
}

func TestBallastIsSafeForConcurrentUse(t *testing.T) {
	disk := newTestDisk(t)
	b := disk.openBallast(1)
	disk.writeFile("store/000001.sst", make([]byte, ballastFile))
	var wg sync.WaitGroup
	wg.Go(func() { b.ReleaseFile(0) })
	wg.Go(func() { b.adoptFile("store/000001.sst") })
	wg.Go(b.reclaimRemainder)
	must(t, b.Refill(2*ballastFile))
	wg.Wait()
	disk.checkBallast(b, int(b.Size()))
}
