package disk

import (
	"errors"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Divisors for ballast.releaseFile. A compaction must leave part of the ballast, because it can be
// retried and flushes must be able to run first.
const (
	keepForCompaction = 16 // Keep 1/16 of the target
	keepAll           = 1

	spaceRetryInterval = 20 * time.Millisecond

	// outOfSpacePrealloc is the extra space that a critical file claims after a write ran out of
	// space.
	outOfSpacePrealloc = 128 << 10
)

// ballastKeepDivisor returns d such that writes to the file must leave 1/d of the ballast. It
// returns 0 if they may use all of it.
func (g *guardFS) ballastKeepDivisor(name string, c vfs.DiskWriteCategory) int64 {
	switch {
	case g.isCritical(name) || c == "pebble-memtable-flush" && g.PathDir(name) == g.dir:
		return 0
	case g.PathDir(name) != g.dir:
		return keepAll
	default:
		return keepForCompaction
	}
}

// freeSpaceForRetry handles an out-of-space error by releasing ballast, and reports whether to
// retry the operation. If no ballast is left, an operation on a critical file waits and retries. No
// data is lost during the wait, and clients see their writes as in doubt.
func (g *guardFS) freeSpaceForRetry(name string, keepDivisor int64, err error) bool {
	switch {
	case err == nil || !isDiskFull(err) || g.hasFailed.Load():
		return false
	case g.ballast != nil && g.ballast.releaseFile(keepDivisor):
		return true
	case !g.isCritical(name) || !g.waitForSpace.Load():
		return false
	}
	g.onOutOfSpace()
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
	if err == nil && f.g.ballast != nil {
		f.g.ballast.reclaimRemainder()
	}
	return n, err
}

// retryOnFullDisk runs op, which creates the named file, and retries it while space can be freed.
func (g *guardFS) retryOnFullDisk(name string, op func() error) error {
	err := op()
	for g.freeSpaceForRetry(name, g.ballastKeepDivisor(name, vfs.WriteCategoryUnspecified), err) {
		err = op()
	}
	return err
}

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
