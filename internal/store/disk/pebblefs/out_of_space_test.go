package pebblefs

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// On a full disk, critical files and flushes use the whole ballast. Compactions leave a part, and files outside the
// store use none. Other errors release nothing.
func TestFullDiskReleasesBallastByKindOfFile(t *testing.T) {
	const kept = ballastTarget / keepForCompaction
	for _, c := range []struct {
		name     string
		category vfs.DiskWriteCategory
		ops      []string
		err      error
		want     int
	}{
		{"store/MANIFEST-000001", unspecified, []string{"create", "write", "rename", "link"}, syscall.ENOSPC, 0},
		{"store/000001.sst", FlushCategory, []string{"create", "write"}, syscall.EDQUOT, 0},
		{"store/000001.sst", CompactionCategory, []string{"create", "write", "link"}, syscall.ENOSPC, kept},
		{"other/000001.sst", FlushCategory, []string{"create", "write", "link"}, syscall.ENOSPC, kept + 2},
		{"store/000001.sst", FlushCategory, []string{"create", "write", "link"}, errInjected, kept + 2},
	} {
		for _, op := range c.ops {
			disk := newTestDisk(t)
			g := disk.newGuard()
			g.Ballast = disk.openBallast(kept, 1, 1)
			disk.failCalls(op+" "+c.name, c.err)
			f, err := g.Create(c.name, c.category)
			if op != "create" {
				err = guardOperations[op](g, c.name, f)
			}
			if errors.Is(err, c.err) == g.HasFailed.Load() {
				t.Errorf("%s %s: got %v; failed: %t", op, c.name, err, g.HasFailed.Load())
			}
			disk.checkBallast(g.Ballast, c.want, op, c)
		}
	}
}

// A write continues where the disk became full, and then returns the rest of the released space to the ballast.
func TestWriteResumesWithReleasedSpace(t *testing.T) {
	const free, size = 10, 100
	for released, want := range map[int]int{
		size - free + ballastFile: ballastFile, size - free + ballastFile - 1: 0, 3 * ballastFile: ballastFile,
	} {
		failEachCall(t, func(disk *testDisk) func(*string) {
			g := disk.newGuard()
			g.Ballast = disk.openBallast(1, released)
			disk.capacity.Store(disk.sizeOf("") + free)
			f := create(t, g, "store/000001.sst", FlushCategory)
			return func(failed *string) {
				err := write(t, f, size)
				isWritten := disk.readFile("store/000001.sst") == strings.Repeat("x", size)
				if (err == nil) != isWritten || (*failed == "" && !isWritten) {
					t.Errorf("%q has failed: got %v; written: %t", *failed, err, isWritten)
				}
				if *failed == "" {
					disk.checkBallast(g.Ballast, 1+want, released)
				}
				disk.checkBallast(g.Ballast, int(g.Ballast.Size()), *failed)
				if err != nil && g.Ballast.Size() == 1+ballastFile {
					t.Errorf("%q has failed, but the ballast took the space that a retry needs", *failed)
				}
				disk.inject = nil
				must(t, f.Close())
			}
		})
	}
}

// Without ballast, an operation on a critical file waits for space, as long as WaitForSpace is set and the store has
// not failed.
func TestOnlyCriticalFileWaitsForSpace(t *testing.T) {
	const critical, table = "store/MANIFEST-000001", "store/000001.sst"
	freeSpace := func(disk *testDisk, _ *Guard) { disk.capacity.Store(0) }
	for name, c := range map[string]struct {
		file                        string
		mayWait                     bool
		later                       func(*testDisk, *Guard)
		waits, isWritten, hasFailed bool
	}{
		"space returns": {critical, true, freeSpace, true, true, false},
		"store closes": {
			critical, true, func(_ *testDisk, g *Guard) { g.WaitForSpace.Store(false) }, true, false, true,
		},
		"store fails": {critical, true, func(_ *testDisk, g *Guard) { g.Fail(nil) }, true, false, true},
		"store opens": {critical, false, freeSpace, false, false, true},
		"SSTable":     {table, true, freeSpace, false, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			disk, start, reports := newTestDisk(t), time.Now(), 0
			g := disk.newGuard()
			g.OnOutOfSpace = func() {
				reports++
				if reports > 100 {
					t.Fatalf("%s: the write retries without a pause or an end", name)
				}
			}
			g.WaitForSpace.Store(c.mayWait)
			disk.capacity.Store(10)
			defer time.AfterFunc(5*spaceRetryInterval/2, func() { c.later(disk, g) }).Stop()
			err := write(t, create(t, g, c.file, FlushCategory), 20)
			if (time.Since(start) > 0) != c.waits || (reports > 0) != c.waits || IsDiskFull(err) != (c.file == table) {
				t.Errorf("%s: got %v after %v and %d reports", name, err, time.Since(start), reports)
			}
			if (disk.sizeOf("") == 20) != c.isWritten || g.HasFailed.Load() != c.hasFailed {
				t.Errorf("%s: wrote %d bytes; failed: %t", name, disk.sizeOf(""), g.HasFailed.Load())
			}
			if claims := disk.takeCalls("preallocate"); (len(claims) > 0) != c.waits {
				t.Errorf("%s: the claims of extra space are %q", name, claims)
			}
		})
	}
}

// An operation that has found the disk full succeeds with the space of the ballast.
func TestOperationIsRetriedWithReleasedSpace(t *testing.T) {
	const name = "store/MANIFEST-000001"
	for op, operation := range map[string]func(*Guard) error{
		"create": func(g *Guard) error { return onlyError(g.Create(name, unspecified)) },
		"link":   func(g *Guard) error { return g.Link("other/source", name) },
		"rename": func(g *Guard) error { return g.Rename("other/source", name) },
	} {
		disk := newTestDisk(t)
		g := disk.newGuard()
		g.Ballast = disk.openBallast(1, 1)
		disk.writeFile("other/source", nil)
		disk.inject = func(call string) error {
			if opOf(call) == op && g.Ballast.Size() == 2 {
				return syscall.ENOSPC
			}
			return nil
		}
		if err := operation(g); err != nil || g.HasFailed.Load() || disk.readFile(name) != "" {
			t.Errorf("%s: got %v; failed: %t", op, err, g.HasFailed.Load())
		}
		disk.checkBallast(g.Ballast, 1, op)
	}
}
