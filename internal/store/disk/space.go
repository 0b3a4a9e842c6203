package disk

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/base/wait"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// spaceMonitor tracks free disk space and decides which writes to admit. It samples periodically
// and after every few megabytes written, so a write never waits for a sample.
//
// Free space includes the ballast. The ballast's target size is half of the reserve, up to 128 MiB, and
// Ballast.MinFree is a quarter of that. As free space falls, the monitor restricts writes in these steps:
//
//  1. Below the reserve, the store is full. It rejects writes that need more space.
//  2. At half of the reserve, it rejects all values. Deletes still work.
//  3. Below three times Ballast.MinFree, pressure rises and throttleCommit slows the deletes.
//  4. Below half of Ballast.MinFree, or after a second below all of it, it rejects all writes.
//
// A delete frees space only after a compaction. A rewrite pass provides it (reclaim.go). In step 3, the monitor
// also rejects all writes while deletes have outrun that pass (awaitsRewrite). In steps 1 and 2, it still admits
// writes that may use the reserve (admitReserved).
type spaceMonitor struct {
	// areFilesMissing rejects all writes; see [Engine.SetFilesMissing].
	areFilesMissing atomic.Bool

	fs           vfs.FS
	dir          string
	reserve      uint64 // See Config.ReserveBytes
	samplePebble func() (total, transient int64)
	warn         func(string, ...any)
	ballast      *pebblefs.Ballast
	maxPending   int64 // See Config.MaxPendingBytes

	full          atomic.Bool  // Writes that need more space are rejected
	rejectValues  atomic.Bool  // All values are rejected, even those that do not grow
	rejectAll     atomic.Bool  // All writes are rejected, including deletes
	pressure      atomic.Int64 // Closeness to rejectAll, from 0 to 100
	free          atomic.Int64 // Bytes, including the ballast
	spare         atomic.Int64 // Bytes by which reserved writes may still grow the store
	garbage       atomic.Int64 // Estimated bytes replaced or deleted since the last rewrite started
	pressureBytes atomic.Int64 // Bytes written under pressure that no finished rewrite pass has covered
	blobBytes     atomic.Int64 // Values in blob files, before compression
	blobGarbage   atomic.Int64 // The part of blobBytes that no SSTable references
	usage         atomic.Int64 // Bytes of Pebble's files
	limit         atomic.Int64 // The usage at which the store would be full
	written       atomic.Int64 // Bytes since the last sample that recordWritten requested
	totalWritten  atomic.Int64 // Bytes since Open
	hasDeletes    atomic.Bool  // Data was deleted since the last flushDeletes
	wakeup        wait.Signal
	lastAboveMin  time.Time // When free space was last at least ballast.MinFree; only sampleDisk uses it
}

const (
	// The monitor samples at this interval. It also samples after spaceSampleBytes, or less with a small
	// reserve, so that fast writes cannot use up the reserve between two samples.
	spaceSampleInterval = 250 * time.Millisecond
	spaceSampleBytes    = 16 << 20

	throttleStep = 50 * time.Millisecond // Delay of a commit group at full pressure
	// The delays add up to one second, which is half of the default request timeout.
	maxThrottleSteps = 20 // Limit on consecutive delays at full pressure
	rewritePressure  = 50 // Half of the ballast is left
)

// admitValue returns ErrFull if a value may not be written. grows means that it needs more space
// than the record that it replaces.
func (m *spaceMonitor) admitValue(grows bool) error {
	if m.full.Load() && (grows || m.rejectValues.Load()) {
		return fmt.Errorf("%w: less than %d bytes of disk are free", store.ErrFull, m.reserve)
	}
	return nil
}

// admitReserved admits a write that may use the reserve. Growth stops where deletes would have to
// be slowed down. Such writes include the consensus rounds that reads and deletes depend on; see
// store.Write.UseReserve.
func (m *spaceMonitor) admitReserved(growth int64) error {
	if !m.full.Load() {
		return nil
	}
	if growth > 0 && m.spare.Add(-growth) < 0 {
		m.spare.Add(growth)
		return m.admitValue(true /* grows */)
	}
	m.hasDeletes.Store(true) // a flush frees the WAL that this write uses
	return nil
}

// lacksSpaceToCopyValues reports whether a compaction that copies separated values could fill the
// store. On a small disk, one compaction can cover most of the values.
func (m *spaceMonitor) lacksSpaceToCopyValues() bool {
	free, reserve := m.free.Load(), int64(m.reserve)
	if m.full.Load() {
		return true
	}
	isFreeKnown := free > 0
	return isFreeKnown && free-reserve < min(m.blobBytes.Load(), 2*reserve)
}

// shortfall returns how many more bytes must be free before all writes resume.
func (m *spaceMonitor) shortfall() int64 { return int64(m.reserve+m.reserve/4) - m.free.Load() }

// needsToReclaim reports whether a full store must reclaim the given bytes of garbage. That is so if
// they would let all writes resume, or if the ballast is running out.
func (m *spaceMonitor) needsToReclaim(garbage int64) bool {
	return m.full.Load() && (garbage >= m.shortfall() || m.pressure.Load() > 0)
}

// throttleCommit delays a commit group when space is low, so that compactions keep up with deletes.
func (m *spaceMonitor) throttleCommit(done <-chan struct{}) {
	for range maxThrottleSteps {
		pressure := m.pressure.Load()
		if pressure == 0 {
			return
		}
		wait.Receive(done, time.Duration(pressure)*throttleStep/100)
		if pressure < 100 {
			return
		}
	}
}

// pendingLimit returns the maximum of memoryTier.pendingBytes. The ballast must fit all admitted writes
// if another process fills the disk. The limit is therefore lower on a small disk, and lowest when
// space is low.
func (m *spaceMonitor) pendingLimit() int64 {
	switch target := m.ballast.Target(); {
	case target == 0:
		return m.maxPending
	case m.pressure.Load() > 0:
		return min(m.maxPending, target/8)
	default:
		return min(m.maxPending, target/2)
	}
}

// admitAny returns ErrFull if no record may be written, not even a tombstone.
func (m *spaceMonitor) admitAny() error {
	if m.areFilesMissing.Load() {
		return fmt.Errorf("%w: its files were deleted", store.ErrFull)
	}
	if m.rejectAll.Load() {
		return fmt.Errorf("%w: the space reserved for deletes is used up", store.ErrFull)
	}
	if m.awaitsRewrite() {
		return fmt.Errorf("%w: the space of earlier deletes is not free yet; try again", store.ErrFull)
	}
	return nil
}

// awaitsRewrite reports whether deletes have outrun the rewrite pass despite throttling. More of them
// would take the space that the pass needs, and the store could then never free any.
func (m *spaceMonitor) awaitsRewrite() bool {
	return m.pressure.Load() >= rewritePressure && m.pressureBytes.Load() > int64(m.ballast.MinFree()/2)
}

// recordWritten counts bytes that are about to be written, and requests a sample after enough of
// them.
func (m *spaceMonitor) recordWritten(n int64) {
	m.totalWritten.Add(n)
	if m.pressure.Load() > 0 {
		m.pressureBytes.Add(n)
	}
	bytesPerSample := min(spaceSampleBytes, max(1<<20, int64(m.reserve/16)))
	if m.written.Add(n) > bytesPerSample {
		m.written.Store(0)
		m.requestSample()
	}
}

func (m *spaceMonitor) requestSample() { m.wakeup.Notify() }

// run samples the disk and reclaims space until done is closed.
func (m *spaceMonitor) run(done <-chan struct{}, reclaimSpace func()) {
	t := time.NewTicker(spaceSampleInterval)
	defer t.Stop()
	for m.wakeup.Wait(done, t.C) {
		m.sampleDisk()
		reclaimSpace()
	}
}

// sampleDisk measures free space and updates the admission state. A full store accepts all writes
// again only at 1.25 times the reserve, which prevents flapping.
func (m *spaceMonitor) sampleDisk() {
	// transient is the part of used that running compactions and pending file deletions will free.
	used, transient := m.samplePebble()
	m.usage.Store(used)
	d, err := m.fs.GetDiskUsage(m.dir)
	if err != nil {
		if !errors.Is(err, vfs.ErrUnsupported) {
			m.warn("failed to read disk usage", "err", err,
				"hint", "check that the data directory is still mounted and readable")
		}
		return
	}
	free := d.AvailBytes + m.ballast.Size()
	m.free.Store(int64(free))
	m.limit.Store(max(0, used+int64(free)-int64(m.reserve)))
	wasFull := m.full.Load()
	switch {
	case free < m.reserve:
		m.full.Store(true)
	case free >= m.reserve+m.reserve/4:
		m.full.Store(false)
	}
	m.rejectValues.Store(free <= m.reserve/2)
	minFree, available := int64(m.ballast.MinFree()), int64(free)+transient
	if available >= minFree {
		m.lastAboveMin = time.Now()
	}
	// Reject everything below half of minFree, or after staying below minFree despite throttling.
	m.rejectAll.Store(available < minFree/2 || time.Since(m.lastAboveMin) > maxThrottleSteps*throttleStep)
	m.spare.Store(available - 3*minFree)
	// Pressure rises linearly from 0 at three times minFree to 100 at minFree.
	m.pressure.Store(min(100, 50*max(0, 3*minFree-available)/max(1, minFree)))
	switch isFull := m.full.Load(); {
	case isFull && !wasFull:
		m.warn("the disk is full; rejecting writes that need more space", "free", free, "reserve", m.reserve,
			"hint", "delete keys or free some disk space")
	case wasFull && !isFull:
		m.warn("the disk has space again; accepting all writes", "free", free, "reserve", m.reserve)
	}
	if err := m.ballast.Refill(d.AvailBytes); err != nil && !pebblefs.IsDiskFull(err) {
		m.warn("failed to reserve disk space for deletes", "err", err, "hint", diskHint)
	}
}

// SetFilesMissing makes the engine reject all writes as if it were full, because a restart would not find them. The
// engine keeps serving reads from its memtables and open files, which may be the last copy. Pebble opens a file at
// its first read, so the records in the other files are lost, and reads report them as corrupt.
func (e *Engine) SetFilesMissing(areMissing bool) { e.space.areFilesMissing.Store(areMissing) }
