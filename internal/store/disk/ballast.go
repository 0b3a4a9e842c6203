package disk

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ballast is room on the disk that the store keeps for itself, in files that nobody reads.
// When others have filled the disk, what makes room again needs some first: the log of a
// delete, a flush, a compaction. It is given up a file at a time, and taken back when there
// is room.
type ballast struct {
	fs         vfs.FS
	dir        string
	each, want int64 // bytes: of a file that is made, and of all

	mu    sync.Mutex
	files []int64      // what they take; they are numbered from 0
	held  atomic.Int64 // the sum
}

const (
	ballastFile  = "ballast-"
	ballastFiles = 32
	mostBallast  = 128 << 20
	leastBallast = 16 << 10 // of a file: there are not too many then
)

// openBallast finds what there is. It is half of what is reserved of the disk, so that as
// much fits into the store as without it.
func openBallast(fs vfs.FS, dir string, reserve uint64) (*ballast, error) {
	const block = 4 << 10
	b := &ballast{fs: fs, dir: dir}
	b.each = int64(min(reserve/2, mostBallast) / ballastFiles / block * block)
	b.want = b.each * ballastFiles
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("listing ballast files: %w", err)
	}
	there := map[string]bool{}
	for _, name := range names {
		if strings.HasPrefix(name, ballastFile) {
			there[fs.PathJoin(dir, name)] = true
		}
	}
	for {
		path := b.path(len(b.files))
		n, whole := b.takes(path)
		if !there[path] || !whole || b.held.Load()+n > b.want+b.each {
			break
		}
		delete(there, path)
		b.add(n)
	}
	for path := range there { // of a copy, which has no blocks for them, or of a larger disk
		if err := fs.Remove(path); err != nil {
			return nil, fmt.Errorf("removing a ballast file: %w", err)
		}
	}
	return b, nil
}

func (b *ballast) path(n int) string { return b.fs.PathJoin(b.dir, ballastFile+strconv.Itoa(n)) }

// takes is how many bytes of the disk a file gives back when it is removed, and whether that
// is all of it.
func (b *ballast) takes(path string) (n int64, whole bool) {
	f, err := b.fs.Stat(path)
	if err != nil {
		return 0, false
	}
	n = takes(f)
	return n, n > 0 && n >= f.Size()
}

// add counts a file. The lock is held, or nobody else knows of b.
func (b *ballast) add(n int64) {
	b.files = append(b.files, n)
	b.held.Add(n)
}

// bytes is how much is held.
func (b *ballast) bytes() uint64 { return uint64(b.held.Load()) }

// least is how much has to be left, here or on the disk, for anything to be written: the rest
// is for flushes and compactions, after which there is more.
func (b *ballast) least() uint64 { return uint64(b.want / 4) }

// give gives up a file, if more than a part of what there should be is left.
func (b *ballast) give(keep int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := len(b.files) - 1
	if n < 0 || keep > 0 && b.held.Load() <= b.want/keep || b.fs.Remove(b.path(n)) != nil {
		return false
	}
	b.held.Add(-b.files[n])
	b.files = b.files[:n]
	// Some file systems have the room only when that is on the disk.
	if d, err := b.fs.OpenDir(b.dir); err == nil {
		_ = d.Sync()
		_ = d.Close()
	}
	return true
}

// inherit takes a file that is to be removed, and reports whether it did. Others, who wait
// for room as well, would be quicker.
func (b *ballast) inherit(path string) bool {
	if b.held.Load() >= b.want {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	n, _ := b.takes(path)
	if n < leastBallast || b.held.Load()+n > b.want+b.each || b.fs.Rename(path, b.path(len(b.files))) != nil {
		return false
	}
	b.add(n)
	return true
}

// save takes back what is left of a file that was given up.
func (b *ballast) save() {
	const block = 4 << 10
	b.mu.Lock()
	defer b.mu.Unlock()
	d, err := b.fs.GetDiskUsage(b.dir)
	if err != nil {
		return
	}
	n := min(b.each, b.want-b.held.Load(), int64(d.AvailBytes)) / block * block
	if n < leastBallast {
		return
	}
	path := b.path(len(b.files))
	if _, err := b.make(path, n); err != nil {
		_ = b.fs.Remove(path)
		return
	}
	b.add(n)
}

// take takes back what is missing, of so many bytes that are free.
func (b *ballast) take(free uint64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for quick := true; quick && b.held.Load()+b.each <= b.want && free >= 2*uint64(b.each); free -= uint64(b.each) {
		path := b.path(len(b.files))
		var err error
		if quick, err = b.make(path, b.each); err != nil {
			_ = b.fs.Remove(path)
			return fmt.Errorf("creating a ballast file: %w", err)
		}
		b.add(b.each)
	}
	return nil
}

// make makes a file for which the disk has all blocks, and reports whether that was quick.
func (b *ballast) make(path string, n int64) (quick bool, err error) {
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
		_, err = f.WriteAt([]byte{0}, n-1) // it is seen how long it is
	}
	if isFull(err) {
		return true, err
	}
	if _, whole := b.takes(path); err == nil && whole {
		return true, nil
	}
	// This file system gives no room ahead of time. It may compress, too.
	part := make([]byte, 64<<10)
	for at := int64(0); at < n; at += int64(len(part)) {
		for i := range part {
			part[i] = byte(rand.Uint32())
		}
		if _, err := f.WriteAt(part[:min(int64(len(part)), n-at)], at); err != nil {
			return false, err
		}
	}
	return false, f.Sync()
}
