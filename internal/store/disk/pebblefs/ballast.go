package pebblefs

import (
	"crypto/rand"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Ballast reserves disk space in files that are never read. When another process fills the disk,
// freeing space needs some space first: for the WAL record of a delete, a flush and a compaction.
// The store releases the ballast one file at a time and refills it when space is free.
type Ballast struct {
	fs               vfs.FS
	dir              string
	fileSize, target int64 // Size of a new file and desired total size, in bytes

	mu    sync.Mutex   // Guards files and changes of total
	files []int64      // Allocated bytes per file; files are numbered from 0
	total atomic.Int64 // Sum of files
}

// BallastPrefix starts the names of the ballast files.
const BallastPrefix = "ballast-"

const (
	ballastFiles = 32 // The ballast shrinks in steps of this fraction
	// MaxBallastSize limits the ballast of a large disk.
	MaxBallastSize     = 128 << 20
	minBallastFileSize = 16 << 10 // Bounds the number of files
)

// OpenBallast finds the existing ballast files. The ballast is half of the reserve and counts as free space, so it
// does not reduce the store's capacity.
func OpenBallast(fs vfs.FS, dir string, reserve uint64) (*Ballast, error) {
	const block = 4 << 10 // The usual file system block size
	b := &Ballast{fs: fs, dir: dir}
	b.fileSize = int64(min(reserve/2, MaxBallastSize) / ballastFiles / block * block)
	b.target = b.fileSize * ballastFiles
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("listing ballast files: %w", err)
	}
	unclaimed := map[string]bool{}
	for _, name := range names {
		if strings.HasPrefix(name, BallastPrefix) {
			unclaimed[fs.PathJoin(dir, name)] = true
		}
	}
	for {
		path := b.filePath(len(b.files))
		n, fullyAllocated := b.statFile(path)
		if !unclaimed[path] || !fullyAllocated || b.total.Load()+n > b.target+b.fileSize {
			break
		}
		delete(unclaimed, path)
		b.addFile(n)
	}
	for path := range unclaimed { // Sparse files from a directory copy, or excess from a larger disk
		if err := fs.Remove(path); err != nil {
			return nil, fmt.Errorf("removing a ballast file: %w", err)
		}
	}
	return b, nil
}

func (b *Ballast) filePath(n int) string { return b.fs.PathJoin(b.dir, BallastPrefix+strconv.Itoa(n)) }

// statFile returns the number of bytes that removing a file would free, and whether that covers the
// file's whole length.
func (b *Ballast) statFile(path string) (n int64, fullyAllocated bool) {
	f, err := b.fs.Stat(path)
	if err != nil {
		return 0, false
	}
	n = reclaimableBytes(f)
	return n, n > 0 && n >= f.Size()
}

// addFile records a ballast file of n bytes. The caller holds b.mu or has exclusive access.
func (b *Ballast) addFile(n int64) {
	b.files = append(b.files, n)
	b.total.Add(n)
}

// Target returns the desired size in bytes.
func (b *Ballast) Target() int64 { return b.target }

// Size returns the reserved bytes.
func (b *Ballast) Size() uint64 { return uint64(b.total.Load()) }

// MinFree returns the free space, including the ballast, that the store keeps for flushes and compactions.
// The store rejects all writes if free space is below MinFree/2, or stays below MinFree for a second.
func (b *Ballast) MinFree() uint64 { return uint64(b.target / 4) }

// ReleaseFile removes one ballast file and reports whether it did. If keepDivisor is positive, it
// removes nothing once the ballast has shrunk to target/keepDivisor.
func (b *Ballast) ReleaseFile(keepDivisor int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := len(b.files) - 1
	if n < 0 {
		return false
	}
	if keepDivisor > 0 && b.total.Load() <= b.target/keepDivisor {
		return false
	}
	if b.fs.Remove(b.filePath(n)) != nil {
		return false
	}
	b.total.Add(-b.files[n])
	b.files = b.files[:n]
	// Some file systems free the space only after the directory is fsynced.
	if d, err := b.fs.OpenDir(b.dir); err == nil {
		_ = d.Sync()
		_ = d.Close()
	}
	return true
}

// adoptFile turns an obsolete file into ballast and reports whether it did. If the file were
// removed instead, another process could take its space first.
func (b *Ballast) adoptFile(path string) bool {
	if b.total.Load() >= b.target {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	n, _ := b.statFile(path)
	if n < minBallastFileSize || b.total.Load()+n > b.target+b.fileSize {
		return false
	}
	if b.fs.Rename(path, b.filePath(len(b.files))) != nil {
		return false
	}
	b.addFile(n)
	return true
}

// reclaimRemainder reserves the space that a write left over from a released file.
func (b *Ballast) reclaimRemainder() {
	const block = 4 << 10 // The usual file system block size
	b.mu.Lock()
	defer b.mu.Unlock()
	d, err := b.fs.GetDiskUsage(b.dir)
	if err != nil {
		return
	}
	n := min(b.fileSize, b.target-b.total.Load(), int64(d.AvailBytes)) / block * block
	if n < minBallastFileSize {
		return
	}
	path := b.filePath(len(b.files))
	if _, err := b.createFile(path, n); err != nil {
		_ = b.fs.Remove(path)
		return
	}
	b.addFile(n)
}

// Refill creates missing ballast files within the given number of free bytes, and leaves at least one file's size of
// them free. If the file system cannot preallocate, each file must be written in full, and a call creates only one.
func (b *Ballast) Refill(free uint64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fileSize <= 0 {
		return nil
	}
	for b.total.Load()+b.fileSize <= b.target && free >= 2*uint64(b.fileSize) {
		path := b.filePath(len(b.files))
		preallocated, err := b.createFile(path, b.fileSize)
		if err != nil {
			_ = b.fs.Remove(path)
			return fmt.Errorf("creating a ballast file: %w", err)
		}
		b.addFile(b.fileSize)
		if !preallocated {
			break
		}
		free -= uint64(b.fileSize)
	}
	return nil
}

// createFile creates a fully allocated file of n bytes. It reports whether preallocation was
// enough.
func (b *Ballast) createFile(path string, n int64) (preallocated bool, err error) {
	f, err := b.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return false, err
	}
	defer func() {
		if e := f.Close(); err == nil {
			err = e
		}
	}()
	err = f.Preallocate(0, n)
	if err == nil {
		_, err = f.WriteAt([]byte{0}, n-1) // Sets the file's length
	}
	if IsDiskFull(err) {
		return true, err
	}
	if _, fullyAllocated := b.statFile(path); err == nil && fullyAllocated {
		return true, nil
	}
	// The file system cannot preallocate. It may also compress, so write random data.
	chunk := make([]byte, 64<<10)
	for at := int64(0); at < n; at += int64(len(chunk)) {
		_, _ = rand.Read(chunk) // It never fails
		if _, err := f.WriteAt(chunk[:min(int64(len(chunk)), n-at)], at); err != nil {
			return false, err
		}
	}
	return false, f.Sync()
}

// reclaimableBytes returns the disk space that removing a file would free.
func reclaimableBytes(f os.FileInfo) int64 {
	if s, ok := f.Sys().(*syscall.Stat_t); ok {
		if s.Nlink > 1 { // Another name keeps the data
			return 0
		}
		return int64(s.Blocks) * 512 // stat counts in these units on every file system
	}
	return f.Size() // Not a file of the operating system, as in Pebble's in-memory file system
}
