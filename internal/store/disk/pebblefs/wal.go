package pebblefs

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// WALSet tracks Pebble's WAL files: the open ones, and those that await a flush or recycling.
//
// Guard wraps each WAL in a walFile, which implements the sync policy and keeps fsyncs cheap. The set lets the
// store fsync all open WALs, and measure the disk space that they have preallocated.
type WALSet struct {
	PreallocSize int64 // Bytes that a WAL preallocates at a time

	Newest  atomic.Uint64 // Number of the last WAL that Pebble has finished creating
	written atomic.Int64  // Bytes written to all WALs
	spareMu sync.Mutex    // Held while an obsolete WAL is reused, removed or emptied; acquired before mu

	mu        sync.Mutex // Guards the fields below
	open      map[*walFile]struct{}
	allocated map[string]int64 // Disk space by file name
}

// addFile starts tracking a new WAL. recycled is the name of the file that it reuses, or "".
func (s *WALSet) addFile(f guardFile, recycled string) *walFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open, s.allocated = map[*walFile]struct{}{}, map[string]int64{}
	}
	l := &walFile{guardFile: f, allocated: s.allocated[recycled]}
	if recycled != "" && !f.isDiscarding() {
		if info, err := f.Stat(); err == nil { // Without the length, padWithZeros only writes unnecessary zeros
			l.length = info.Size()
		}
	}
	delete(s.allocated, recycled)
	s.open[l] = struct{}{}
	s.allocated[l.name] = l.allocated
	return l
}

func (s *WALSet) setAllocated(name string, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.allocated[name]; ok {
		s.allocated[name] = size
	}
}

func (s *WALSet) onClose(l *walFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, l)
}

func (s *WALSet) onRemove(name string) {
	s.spareMu.Lock()
	defer s.spareMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.allocated, name)
}

// DiskUsage returns the disk space of all WAL files, in bytes.
func (s *WALSet) DiskUsage() (sum int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.allocated {
		sum += n
	}
	return sum
}

// SyncAll fsyncs the WALs whose syncs were skipped.
func (s *WALSet) SyncAll() {
	s.mu.Lock()
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	for _, l := range open {
		_ = l.syncIfDirty() // Guard has already handled the error
	}
}

// walFile is an open WAL file. With Guard.SkipsSyncs it ignores Pebble's sync
// calls, and fsyncs only in WALSet.SyncAll or when it is closed. Pebble still writes every commit group to the
// OS, so a process crash loses nothing.
type walFile struct {
	guardFile
	written, allocated int64 // Bytes written and preallocated
	synced             int64 // Value of written at the last fsync
	length             int64 // File length, including padding and recycled content; see padWithZeros
	noSpace            bool  // Preallocation or padding has failed

	// mu keeps the periodic sync apart from Pebble's own calls. The health-checking file system
	// panics when two operations on one file overlap.
	mu     sync.Mutex
	dirty  bool // Written since the last syncIfDirty
	closed bool
}

// Preallocate does nothing. Pebble would preallocate the maximum size for every WAL, but most are
// flushed before they reach it.
func (l *walFile) Preallocate(int64, int64) error { return nil }

func (l *walFile) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.growAllocation(len(p))
	l.dirty = true
	l.g.WALs.written.Add(int64(len(p)))
	return l.guardFile.Write(p)
}

// growAllocation preallocates space for n more bytes, so that the file system need not allocate on
// every write. A failure is harmless: the write itself reports a lack of space.
func (l *walFile) growAllocation(n int) {
	l.written += int64(n)
	if l.written <= l.allocated {
		return
	}
	from := l.allocated
	l.allocated = max(l.written, from+l.g.WALs.PreallocSize)
	l.noSpace = l.guardFile.Preallocate(from, l.allocated-from) != nil
	l.g.WALs.setAllocated(l.name, l.allocated)
}

func (l *walFile) Sync() error { return l.SyncData() }

func (l *walFile) SyncTo(n int64) (full bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.guardFile.SyncTo(n)
}

func (l *walFile) SyncData() error {
	if l.g.SkipsSyncs {
		return nil
	}
	if err := l.runGuarded("writing", l.padWithZeros); err != nil {
		return err
	}
	return l.syncAndRecord()
}

const (
	// MaxPaddedGroup is the largest commit group for which writing the bytes twice is cheaper than
	// fsyncing a file that has grown.
	MaxPaddedGroup = 64 << 10
	// maxPadding is the approximate maximum number of zero bytes that one fsync waits for.
	maxPadding = 256 << 10
)

// zeros is small because the kernel would cache a large write as one unit and process all of it on
// every fsync.
var zeros [16 << 10]byte

// padWithZeros writes zeros after a small commit group that extended the file. Later commit groups overwrite
// them, so their fsyncs need not update the file's metadata, which would double the latency. Pebble
// treats zeros as the end of the newest WAL, and older WALs end with a trailer.
func (l *walFile) padWithZeros() error {
	group := l.written - l.synced
	l.synced = l.written
	if l.written <= l.length || group > MaxPaddedGroup || l.noSpace {
		return nil
	}
	const piece = int64(len(zeros))
	padding := min(l.written, maxPadding) // A short WAL gets little
	end := min((l.written+padding)/piece*piece+piece, l.allocated)
	for l.length = l.written; l.length < end; {
		n, err := l.File.WriteAt(zeros[:min(piece-l.length%piece, end-l.length)], l.length)
		if IsDiskFull(err) {
			l.noSpace = true
			return nil
		} else if err != nil {
			return err
		}
		l.length += int64(n)
	}
	return nil
}

// Close fsyncs and closes the file. Recovery treats holes in any WAL but the newest as corruption.
func (l *walFile) Close() error {
	err := l.syncIfDirty()
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.g.WALs.onClose(l)
	return errors.Join(err, l.guardFile.Close())
}

func (l *walFile) syncIfDirty() error {
	if !l.g.SkipsSyncs {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || !l.dirty {
		return nil
	}
	l.dirty = false
	return l.syncAndRecord()
}

// syncAndRecord fsyncs the file and records the latency.
func (l *walFile) syncAndRecord() error {
	l.g.Syncs.Add(1)
	start := time.Now()
	err := l.guardFile.SyncData()
	l.g.SyncDurations.Observe(time.Since(start), 1)
	return err
}

// NoRecycleCleaner makes Pebble delete obsolete WAL files instead of keeping five, of any size, for
// recycling. Pebble disables recycling for a cleaner that needs the contents of files.
type NoRecycleCleaner struct {
	pebble.DeleteCleaner // Provides Clean
	needsFileContents
}

// needsFileContents embeds ArchiveCleaner one level deeper, so that only its marker method is
// promoted.
type needsFileContents struct{ pebble.ArchiveCleaner }
