package disk

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefs"
)

// blockCompactionsFS makes each compaction wait for release when it creates a file.
type blockCompactionsFS struct {
	vfs.FS
	release    chan struct{}
	hasBlocked atomic.Bool
}

func (f *blockCompactionsFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == pebblefs.CompactionCategory {
		f.hasBlocked.Store(true)
		<-f.release
	}
	return f.FS.Create(name, category)
}

// crashWithCompactionDebt returns the files of a store that has a deep level 0 and an unflushed write.
func crashWithCompactionDebt(t *testing.T) vfs.FS {
	mem := vfs.NewCrashableMem()
	fs := &blockCompactionsFS{FS: mem, release: make(chan struct{})}
	e := mustOpen(t, testConfig(fs))
	defer mustClose(t, e)
	defer close(fs.release)
	write := func() {
		check(t, e.commits.runExclusive(func() error { return e.commits.commitKey(benchKeyOf(0), []byte("v")) }))
	}
	for range 8 {
		write()
		check(t, e.db.Flush())
	}
	write()
	return mem.CrashClone(vfs.CrashCloneCfg{})
}

func TestOpenDoesNotWaitForCompactions(t *testing.T) {
	fs := &blockCompactionsFS{FS: crashWithCompactionDebt(t), release: make(chan struct{})}
	var e *Engine
	var openErr error
	var hasReturned atomic.Bool
	go func() {
		e, openErr = Open(testConfig(fs))
		hasReturned.Store(true)
	}()
	eventually(t, func() error {
		if !hasReturned.Load() {
			return errors.New("the store is still opening")
		}
		if openErr == nil && !fs.hasBlocked.Load() {
			return errors.New("no compaction has started")
		}
		return nil
	})
	close(fs.release)
	check(t, openErr)
	mustClose(t, e)
}
