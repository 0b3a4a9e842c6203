package pebblefs

import (
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type preallocateFile struct {
	vfs.File
	hook func()
}

func (f preallocateFile) Preallocate(offset, n int64) error {
	f.hook()
	return f.File.Preallocate(offset, n)
}

// Pebble's health-checking file system panics when two operations on one file overlap.
func TestPeriodicSyncExcludesPreallocation(t *testing.T) {
	g := &Guard{FS: vfs.NewMem(), Dir: ".", HasFailed: new(atomic.Bool), SkipsSyncs: true}
	f, err := g.Create("000001.log", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	wal, calls := f.(*walFile), 0
	wal.File = preallocateFile{wal.File, func() {
		if calls++; wal.mu.TryLock() {
			wal.mu.Unlock()
			t.Error("the periodic sync can run while the WAL preallocates")
		}
	}}
	if _, err := wal.Write([]byte("record")); err != nil || calls == 0 {
		t.Errorf("the WAL preallocated %d times: %v", calls, err)
	}
}
