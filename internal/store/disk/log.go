package disk

import (
	"errors"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// logs are the files of the pebble's log: those that are written, and those that wait to be
// flushed or to be written again.
type logs struct {
	ahead int64 // how much room a log asks for at a time

	mu    sync.Mutex
	open  map[*logFile]struct{}
	takes map[string]int64 // bytes of the disk, by name
}

// begin gives a log that is written from now on, in the place of an old one unless that is
// "".
func (s *logs) begin(f guardFile, old string) *logFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open, s.takes = map[*logFile]struct{}{}, map[string]int64{}
	}
	l := &logFile{guardFile: f, has: s.takes[old]}
	if old != "" && !f.pretends() {
		if info, err := f.Stat(); err == nil { // else zeros are written that need not be
			l.length = info.Size()
		}
	}
	delete(s.takes, old)
	s.open[l] = struct{}{}
	s.takes[l.name] = l.has
	return l
}

func (s *logs) grown(name string, has int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.takes[name]; ok {
		s.takes[name] = has
	}
}

func (s *logs) closed(l *logFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, l)
}

// removed takes notice that there is no such file any more.
func (s *logs) removed(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.takes, name)
}

// bytes is what all of them take on the disk.
func (s *logs) bytes() (sum int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.takes {
		sum += n
	}
	return sum
}

// sync makes durable what was written to those that are open.
func (s *logs) sync() {
	s.mu.Lock()
	var open []*logFile
	for l := range s.open {
		open = append(open, l)
	}
	s.mu.Unlock()
	for _, l := range open {
		_ = l.flush() // the guard has acted on the error
	}
}

// syncEvery does so again and again, until done is closed.
func (s *logs) syncEvery(interval time.Duration, done <-chan struct{}) {
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-done:
			return
		case <-t.C:
			s.sync()
		}
	}
}

// logFile is a log of the pebble. Under a weaker policy than Always it makes no
// sync when it is asked to, but when the interval is over and when the log is
// complete. The pebble believes that all is synced and so hands every group to
// the system, which keeps it when the process ends.
type logFile struct {
	guardFile
	written, has int64 // bytes; has: there is room for on the disk
	synced       int64 // what was written at the last sync
	length       int64 // of the file, with zeros and what an earlier log has left; see pad
	cramped      bool  // the disk has refused room ahead of time

	// mu keeps the periodic sync apart from Pebble's own calls. The health-checking file system
	// panics when two operations on one file overlap.
	mu     sync.Mutex
	dirty  bool
	closed bool
}

// Preallocate does nothing: the pebble would ask for the room of a full log for each,
// and most are flushed before they are.
func (l *logFile) Preallocate(int64, int64) error { return nil }

func (l *logFile) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grow(len(p))
	l.dirty = true
	return l.guardFile.Write(p)
}

// grow asks for room ahead of time, so that the file system need not look for it at each
// write. That a disk has less is no harm: the write that finds no room says so.
func (l *logFile) grow(n int) {
	l.written += int64(n)
	if l.written <= l.has {
		return
	}
	from := l.has
	l.has = max(l.written, from+l.g.logs.ahead)
	l.cramped = l.guardFile.Preallocate(from, l.has-from) != nil
	l.g.logs.grown(l.name, l.has)
}

func (l *logFile) Sync() error { return l.SyncData() }

func (l *logFile) SyncTo(n int64) (full bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.guardFile.SyncTo(n)
}

func (l *logFile) SyncData() error {
	if l.g.policy != SyncAlways {
		return nil
	}
	if err := l.do("writing", l.pad); err != nil {
		return err
	}
	l.g.syncs.Add(1)
	return l.guardFile.SyncData()
}

const (
	// smallGroup is up to how many bytes it is cheaper to write them twice than to sync a file
	// that has grown.
	smallGroup = 64 << 10
	// maxPadding is about how many zeros one sync waits for.
	maxPadding = 256 << 10
)

// zeros are written in small pieces: the kernel would keep large ones as a whole, and go through
// all of it at each sync.
var zeros [16 << 10]byte

// pad writes zeros behind a small group that has made the file longer. The next groups overwrite
// them, and their syncs need not write the file's length and blocks, which takes as long again. The
// pebble takes zeros for the end of the last log, and marks the end of others.
func (l *logFile) pad() error {
	group := l.written - l.synced
	l.synced = l.written
	if l.written <= l.length || group > smallGroup || l.cramped {
		return nil
	}
	const piece = int64(len(zeros))
	end := min((l.written+min(l.written, maxPadding))/piece*piece+piece, l.has)
	for l.length = l.written; l.length < end; {
		n, err := l.File.WriteAt(zeros[:min(piece-l.length%piece, end-l.length)], l.length)
		if isFull(err) {
			l.cramped = true
			return nil
		} else if err != nil {
			return err
		}
		l.length += int64(n)
	}
	return nil
}

// Close makes a complete log durable: one with holes before another would be
// taken for damaged.
func (l *logFile) Close() error {
	err := l.flush()
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.g.logs.closed(l)
	return errors.Join(err, l.guardFile.Close())
}

func (l *logFile) flush() error {
	if l.g.policy == SyncAlways {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || !l.dirty {
		return nil
	}
	l.dirty = false
	l.g.syncs.Add(1)
	return l.guardFile.SyncData()
}

// noReuse has the pebble remove logs, and not keep five of them to be written again, however
// long they are: that it leaves to who removes files by looking into them.
type noReuse struct {
	pebble.DeleteCleaner // which does not
	looks
}

type looks struct{ pebble.ArchiveCleaner }
