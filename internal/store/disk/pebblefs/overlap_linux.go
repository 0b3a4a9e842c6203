package pebblefs

import (
	"errors"
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// OverlapFS lets concurrent point reads wait for the device together. It must wrap the operating
// system's file system.
//
// A goroutine that blocks in a read keeps its processor until the Go runtime notices, which takes
// about as long as an SSD needs. The device would then see only one read per processor. An uncached
// read therefore starts its I/O and yields, so that other goroutines can start theirs.
type OverlapFS struct {
	vfs.FS
	DeviceReads *atomic.Int64 // Counts the reads that missed the page cache
}

// Open implements vfs.FS.
func (o OverlapFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := o.FS.Open(name, opts...)
	if err != nil || !slices.Contains(opts, vfs.RandomReadsOption) {
		return f, err
	}
	return &overlapFile{File: f, deviceReads: o.DeviceReads}, nil
}

func (o OverlapFS) Unwrap() vfs.FS { return o.FS }

type overlapFile struct {
	vfs.File
	deviceReads   *atomic.Int64
	isUnsupported atomic.Bool // The file system has no non-blocking reads
}

// ReadAt implements io.ReaderAt. The blocking read reports any error.
func (f *overlapFile) ReadAt(p []byte, off int64) (int, error) {
	if !f.isUnsupported.Load() {
		switch n, err := unix.Preadv2(int(f.Fd()), [][]byte{p}, off, unix.RWF_NOWAIT); {
		case err == nil && n == len(p):
			return n, nil
		case err == nil || errors.Is(err, unix.EAGAIN):
			f.deviceReads.Add(1)
			_ = f.Prefetch(off, int64(len(p))) // Only a hint
			runtime.Gosched()
		default:
			f.isUnsupported.Store(true)
		}
	}
	return f.File.ReadAt(p, off)
}
