package pebblefs

import (
	"errors"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A write that finds the disk full deletes files of the Ballast and tries again. The WAL, the manifest and flushes
// may use all of the ballast. Compactions must leave a part, except to finish a blob file (blobWriter).

// Divisors for Ballast.ReleaseFile. A compaction must leave part of the ballast, because it can be
// retried and flushes must be able to run first.
const (
	keepForCompaction = 16 // Keep 1/16 of the target
	keepAll           = 1  // For files outside the store's directory

	// spaceRetryInterval is the pause between the attempts of a write that waits for space.
	spaceRetryInterval = 20 * time.Millisecond

	// outOfSpacePrealloc is the extra space that a critical file claims after a write ran out of space. Its next
	// small writes then succeed even if another process fills the disk again.
	outOfSpacePrealloc = 128 << 10
)

// ballastKeepDivisor returns d such that writes to the file must leave 1/d of the ballast. It
// returns 0 if they may use all of it.
func (g *Guard) ballastKeepDivisor(name string, c vfs.DiskWriteCategory) int64 {
	switch {
	case g.isCritical(name):
		return 0
	case g.PathDir(name) != g.Dir:
		return keepAll
	case c == FlushCategory:
		return 0
	default:
		return keepForCompaction
	}
}

// freeSpaceForRetry handles an out-of-space error by releasing ballast, and reports whether to
// retry the operation. If no ballast is left, an operation on a critical file waits and retries while
// WaitForSpace is set, which excludes the store's Open and Close. No data is lost during the wait, and
// clients see their writes as in doubt.
func (g *Guard) freeSpaceForRetry(name string, keepDivisor int64, err error) bool {
	switch {
	case err == nil || !IsDiskFull(err) || g.HasFailed.Load():
		return false
	case g.Ballast != nil && g.Ballast.ReleaseFile(keepDivisor):
		return true
	case !g.isCritical(name) || !g.WaitForSpace.Load():
		return false
	}
	g.OnOutOfSpace()
	time.Sleep(spaceRetryInterval)
	return true
}

// resumeWrite continues a write that ran out of space after n bytes. After a success, it returns
// the unused space to the ballast before another process can take it. After a failure, the space
// stays free, because blobWriter may release more ballast and retry.
func (f *guardFile) resumeWrite(p []byte, n int, err error) (int, error) {
	for f.g.freeSpaceForRetry(f.name, f.keepDivisor, err) {
		if f.g.isCritical(f.name) {
			_ = f.File.Preallocate(f.offset+int64(n), int64(len(p)-n+outOfSpacePrealloc))
		}
		var more int
		more, err = f.File.Write(p[n:])
		n += more
	}
	if err == nil && f.g.Ballast != nil {
		f.g.Ballast.reclaimRemainder()
	}
	return n, err
}

// RetryOnFullDisk runs op, which creates the named file, and retries it while space can be freed.
func (g *Guard) RetryOnFullDisk(name string, op func() error) error {
	err := op()
	for g.freeSpaceForRetry(name, g.ballastKeepDivisor(name, vfs.WriteCategoryUnspecified), err) {
		err = op()
	}
	return err
}

// IsDiskFull reports whether err means that the disk or the quota is full.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
