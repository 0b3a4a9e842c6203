package pebblefs

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/telemetry/latency"
)

// Guard is the file system that Pebble uses.
//
// Pebble treats a failed write to its WAL or manifest as fatal.
// Guard therefore hides such errors. The first one fails the store. From then on, every change
// appears to succeed but does not reach the disk. This is safe because a failed store acknowledges
// nothing, and it lets Pebble close normally. SSTable errors are passed on, because Pebble retries
// with a new file. Package disk decides which of those fail the store (onBackgroundError).
//
// Guard also implements the sync policy (walFile) and throttles background work (ThrottleTables).
//
// If the disk is full, Guard can release some of the ballast and retry the write (out_of_space.go).
type Guard struct {
	// These fields are set before the first use.
	vfs.FS
	Dir          string
	HasFailed    *atomic.Bool
	Fail         func(error) // Must set HasFailed
	SkipsSyncs   bool        // Whether the WAL ignores Pebble's sync calls
	Ballast      *Ballast    // May be nil
	OnDiskUsage  func()      // Called by GetDiskUsage; may be nil
	OnOutOfSpace func()      // Called before each wait for free space

	// These switches may change at any time.
	Unthrottled  atomic.Bool // Disables the throttling of background work
	WarmTables   atomic.Bool // Enables tableWarmup
	WaitForSpace atomic.Bool // Whether writes to critical files wait when the disk is full
	// CancelCompactions ends each compaction before its next SSTable. Pebble's Open and Close would wait for
	// the whole compaction.
	CancelCompactions atomic.Bool

	WALs          WALSet
	Syncs         atomic.Int64 // Number of WAL fsyncs
	SyncDurations latency.Histogram

	reads       readTracker
	sampledAges readAges  // Of SampleReadAge
	checkedAges readAges  // Of CheckStalledReads
	checkTime   time.Time // The clock of CheckStalledReads
}

// isCritical reports whether an I/O error on a file must stop the store. That applies to the
// store's directory and everything in it except SSTables and blob files.
func (g *Guard) isCritical(name string) bool {
	if name != g.Dir && g.PathDir(name) != g.Dir {
		return false
	}
	return !strings.HasSuffix(name, ".sst") && !strings.HasSuffix(name, ".blob")
}

// filterError returns the error that Pebble should see. An error on a critical file fails the store
// and is hidden.
func (g *Guard) filterError(op, name string, err error) error {
	if err == nil || g.HasFailed.Load() {
		return nil
	}
	if g.isCritical(name) {
		g.Fail(fmt.Errorf("%s %s: %w", op, name, err))
		return nil
	}
	return err
}

// The categories with which Pebble creates the output of background work.
const (
	CompactionCategory  vfs.DiskWriteCategory = "pebble-compaction"
	FlushCategory       vfs.DiskWriteCategory = "pebble-memtable-flush"
	BlobRewriteCategory vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

// Create implements vfs.FS. After a failure it returns a placeholder.
func (g *Guard) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == CompactionCategory && g.CancelCompactions.Load() && strings.HasSuffix(name, ".sst") {
		return nil, pebble.ErrCancelledCompaction
	}
	g.syncDirBeforeMarker(name)
	if g.HasFailed.Load() {
		return g.newPlaceholder(name), nil
	}
	f, err := g.FS.Create(name, c)
	keepDivisor := g.ballastKeepDivisor(name, c)
	for g.freeSpaceForRetry(name, keepDivisor, err) {
		f, err = g.FS.Create(name, c)
	}
	return g.wrapFile("creating", "", name, c, f, err)
}

// ReuseForWrite implements vfs.FS. After a failure it returns a placeholder.
func (g *Guard) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if g.HasFailed.Load() {
		return g.newPlaceholder(newname), nil
	}
	g.WALs.spareMu.Lock()
	defer g.WALs.spareMu.Unlock()
	f, err := g.FS.ReuseForWrite(oldname, newname, c)
	return g.wrapFile("creating", oldname, newname, c, f, err)
}

// OpenDir implements vfs.FS. After a failure it returns a placeholder.
func (g *Guard) OpenDir(name string) (vfs.File, error) {
	if g.HasFailed.Load() {
		return g.newPlaceholder(name), nil
	}
	f, err := g.FS.OpenDir(name)
	return g.wrapFile("opening", "", name, vfs.WriteCategoryUnspecified, f, err)
}

// Link implements vfs.FS.
func (g *Guard) Link(oldname, newname string) error {
	if g.HasFailed.Load() {
		return nil
	}
	err := g.RetryOnFullDisk(newname, func() error { return g.FS.Link(oldname, newname) })
	return g.filterError("linking", newname, err)
}

// Rename implements vfs.FS.
func (g *Guard) Rename(oldname, newname string) error {
	if g.HasFailed.Load() {
		return nil
	}
	err := g.RetryOnFullDisk(newname, func() error { return g.FS.Rename(oldname, newname) })
	return g.filterError("renaming", newname, err)
}

// Remove implements vfs.FS. It may keep the file as ballast. A failed removal does not stop the
// store.
func (g *Guard) Remove(name string) error { return g.removeWith(name, g.FS.Remove) }

// syncDirBeforeMarker makes the directory durable before a marker file is created or removed.
//
// To switch manifests, Pebble creates the manifest and its marker, removes the old marker, and only then
// syncs the directory. A power failure may keep any subset of those changes, so it could leave a marker
// without its manifest, or no marker.
func (g *Guard) syncDirBeforeMarker(name string) {
	if g.PathDir(name) != g.Dir || !strings.HasPrefix(g.PathBase(name), "marker.") {
		return
	}
	dir, err := g.OpenDir(g.Dir)
	if err == nil {
		err = errors.Join(dir.Sync(), dir.Close())
	}
	_ = g.filterError("syncing", g.Dir, err) // An error fails the store
}

func (g *Guard) removeWith(name string, remove func(string) error) error {
	g.syncDirBeforeMarker(name)
	if g.HasFailed.Load() {
		return nil
	}
	g.WALs.onRemove(name)
	if g.Ballast != nil && g.PathDir(name) == g.Dir && g.Ballast.adoptFile(name) {
		return nil
	}
	return remove(name)
}

// RemoveAll implements vfs.FS.
func (g *Guard) RemoveAll(name string) error {
	if g.HasFailed.Load() {
		return nil
	}
	return g.FS.RemoveAll(name)
}

// GetDiskUsage implements vfs.FS.
func (g *Guard) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if g.OnDiskUsage != nil {
		g.OnDiskUsage()
	}
	return g.FS.GetDiskUsage(path)
}

func (g *Guard) Unwrap() vfs.FS { return g.FS }

// wrapFile wraps the result of opening a file for writing, according to the file's type.
func (g *Guard) wrapFile(op, recycled, name string, c vfs.DiskWriteCategory, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		if err := g.filterError(op, name, err); err != nil {
			return nil, err
		}
		return g.newPlaceholder(name), nil
	}
	file := guardFile{File: f, g: g, name: name, keepDivisor: g.ballastKeepDivisor(name, c)}
	if c == BlobRewriteCategory {
		return &throttledFile{guardFile: file}, nil
	}
	if !strings.HasSuffix(name, ".log") || !g.isCritical(name) {
		return &file, nil
	}
	return g.WALs.addFile(file, recycled), nil
}

// guardFile is a file opened for writing. It discards writes once the store has failed.
type guardFile struct {
	vfs.File
	g           *Guard
	name        string
	keepDivisor int64 // Writes must leave 1/keepDivisor of the ballast; 0 lets them use all of it
	offset      int64 // Bytes written by Write
}

// runGuarded runs fn unless the store has failed, and filters its error.
func (f *guardFile) runGuarded(op string, fn func() error) error {
	if f.isDiscarding() {
		return nil
	}
	return f.g.filterError(op, f.name, fn())
}

func (f *guardFile) isDiscarding() bool { return f.g.HasFailed.Load() }

func (f *guardFile) Write(p []byte) (int, error) {
	if f.isDiscarding() {
		return len(p), nil
	}
	n, err := f.File.Write(p)
	if IsDiskFull(err) {
		n, err = f.resumeWrite(p, n, err)
	}
	f.offset += int64(n)
	if err == nil {
		return n, nil
	}
	if err := f.g.filterError("writing", f.name, err); err != nil {
		return n, err
	}
	return len(p), nil
}

func (f *guardFile) Sync() error {
	return f.runGuarded("syncing", func() error { return f.File.Sync() })
}

func (f *guardFile) SyncData() error {
	return f.runGuarded("syncing", func() error { return f.File.SyncData() })
}

func (f *guardFile) SyncTo(n int64) (full bool, err error) {
	err = f.runGuarded("syncing", func() error {
		full, err = f.File.SyncTo(n)
		return err
	})
	return full, err
}

// Preallocate does not fail the store on an error. A later write reports the lack of space.
func (f *guardFile) Preallocate(offset, n int64) error {
	if f.isDiscarding() {
		return nil
	}
	return f.File.Preallocate(offset, n)
}

// Close closes the file even if the store has failed.
func (f *guardFile) Close() error {
	return f.g.filterError("closing", f.name, f.File.Close())
}

func (f *guardFile) WriteAt(p []byte, off int64) (int, error) {
	if f.isDiscarding() {
		return len(p), nil
	}
	return f.File.WriteAt(p, off)
}

// newPlaceholder stands in for a file that was not created because the store has failed. A store never recovers from
// that, so the placeholder discards all writes.
func (g *Guard) newPlaceholder(name string) vfs.File {
	return &guardFile{File: emptyFile{vfs.NewMemFile(nil)}, g: g, name: name}
}

// emptyFile ignores Close, after which Pebble's in-memory file would panic on any use.
type emptyFile struct{ vfs.File }

func (emptyFile) Close() error { return nil }
