package pebblefs

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestMayEndBlobFile(t *testing.T) {
	full := strings.Repeat("x", pebbleWriteSize)
	for p, want := range map[string]bool{full[1:]: true, full: false, full + blobMagic: true} {
		if MayEndBlobFile([]byte(p)) != want {
			t.Errorf("%d bytes: want %t", len(p), want)
		}
	}
}

// An error goes to Pebble until its last write to a blob file, and fails the store from then on. Without an error,
// the file is complete when it is synced.
func TestBlobWriterHandlesEachFailedCall(t *testing.T) {
	for name, sync := range map[string]func(vfs.File) error{
		"sync": vfs.File.Sync, "sync data": vfs.File.SyncData,
		"sync to": func(f vfs.File) error { return onlyError(f.SyncTo(1)) },
	} {
		// The last write either fills the buffer or stays in it.
		for _, sizes := range [][]int{{blobWriteSize, 1}, {blobWriteSize - 1, 1}, {pebbleWriteSize}} {
			failEachCall(t, func(disk *testDisk) func(*string) {
				g := disk.newGuard()
				f := create(t, NewBlobFS(g, nil, nil), blobName, CompactionCategory)
				return func(failed *string) {
					isFinishing, written := false, 0
					run := func(err error) bool {
						isHidden := *failed != "" && isFinishing
						if g.HasFailed.Load() != isHidden || (err != nil) != (*failed != "" && !isHidden) {
							t.Errorf("%s of %v, %q has failed: got %v; failed: %t",
								name, sizes, *failed, err, g.HasFailed.Load())
						}
						return err == nil
					}
					ok := true
					for i := 0; i < len(sizes) && ok; i++ {
						isFinishing, written = sizes[i] == 1, written+sizes[i]
						ok = run(write(t, f, sizes[i]))
					}
					if !ok || !run(sync(f)) {
						must(t, f.Close())
						return
					}
					calls := disk.takeCalls("write", "sync")
					if *failed == "" && (disk.sizeOf("") != int64(written) || opOf(calls[len(calls)-1]) != "sync") {
						t.Errorf("%s of %v: the calls %q wrote %d bytes", name, sizes, calls, disk.sizeOf(""))
					}
					run(f.Close())
				}
			})
		}
	}
}

// A compaction may use the whole ballast only to finish a blob file.
func TestOnlyEndOfBlobFileUsesWholeBallast(t *testing.T) {
	for size, isLast := range map[int]bool{pebbleWriteSize - 1: true, pebbleWriteSize: false} {
		disk := newTestDisk(t)
		g := disk.newGuard()
		g.Ballast = disk.openBallast(pebbleWriteSize)
		disk.capacity.Store(pebbleWriteSize + 10)
		f := create(t, NewBlobFS(g, nil, nil), blobName, CompactionCategory)
		err := errors.Join(write(t, f, size), f.Sync())
		isComplete := disk.sizeOf(blobName) == int64(size)
		if (err == nil) != isLast || isComplete != isLast || (g.Ballast.Size() == 0) != isLast || g.HasFailed.Load() {
			t.Errorf("%d bytes: got %v; complete: %t; failed: %t", size, err, isComplete, g.HasFailed.Load())
		}
	}
}
