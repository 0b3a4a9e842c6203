package disk

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/base/wait"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
	"unkai/internal/store/storetest"
)

const (
	testReserve = 256 << 10
	testBallast = testReserve / 2
	testMinFree = testBallast / 4
	testUsed    = 1 << 20
)

// sampledDisk is a space monitor that samples only when the test sets the free space. Its ballast stays empty.
type sampledDisk struct {
	*spaceMonitor
	files     *vfs.MemFS
	transient int64
}

func newSampledDisk(t *testing.T) *sampledDisk {
	d := &sampledDisk{files: vfs.NewMem()}
	noBallast := errorfs.Wrap(d.files, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate {
			return syscall.ENOSPC
		}
		return nil
	}))
	ballast, err := pebblefs.OpenBallast(noBallast, "", testReserve)
	check(t, err)
	d.spaceMonitor = &spaceMonitor{
		fs: d.files, reserve: testReserve, ballast: ballast, maxPending: maxPendingBytes, wakeup: wait.NewSignal(),
		warn:         func(string, ...any) {},
		samplePebble: func() (int64, int64) { return testUsed, d.transient },
	}
	d.sample(100 * testReserve)
	return d
}

func (d *sampledDisk) sample(free int64) {
	d.files.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: uint64(free), TotalBytes: 1 << 30})
	d.sampleDisk()
}

// admitted names the largest kind of write that the monitor admits.
func (d *sampledDisk) admitted() string {
	switch {
	case d.admitAny() != nil:
		return "nothing"
	case d.admitValue(false) != nil:
		return "deletes"
	case d.admitValue(true) != nil:
		return "replacements"
	}
	return "all"
}

// The rows are consecutive samples. They cover both sides of each threshold in the comment of spaceMonitor.
func TestAdmissionFollowsFreeSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSampledDisk(t)
		for i, c := range []struct {
			after           time.Duration
			free, transient int64
			want            string
			pressure        int64
		}{
			{0, testReserve, 0, "all", 0},
			{0, testReserve - 1, 0, "replacements", 0},
			{0, testReserve*5/4 - 1, 0, "replacements", 0},
			{0, testReserve * 5 / 4, 0, "all", 0},
			{0, testReserve/2 + 1, 0, "replacements", 0},
			{0, testReserve / 2, 0, "deletes", 0},
			{0, 3 * testMinFree, 0, "deletes", 0},
			{0, 2 * testMinFree, 0, "deletes", 50},
			{time.Minute, testMinFree, 0, "deletes", 100},
			{0, testMinFree / 2, 0, "deletes", 100},
			{0, testMinFree/2 - 1, 0, "nothing", 100},
			{time.Second, testMinFree - 1, 0, "deletes", 100},
			{1, testMinFree - 1, 0, "nothing", 100},
			{0, 1, 2*testMinFree - 1, "deletes", 50}, // A running compaction will free that space
			{0, 2 * testReserve, 0, "all", 0},
		} {
			time.Sleep(c.after)
			d.transient = c.transient
			d.sample(c.free)
			if got, pressure := d.admitted(), d.pressure.Load(); got != c.want || pressure != c.pressure {
				t.Errorf("sample %d, %+v: the store admits %s at pressure %d", i, c, got, pressure)
			}
			used, limit := d.usage.Load(), d.limit.Load()
			if used != testUsed || limit != testUsed+c.free-testReserve || d.free.Load() != c.free {
				t.Errorf("sample %d: %d of %d bytes are used, and %d are free", i, used, limit, d.free.Load())
			}
		}
	})
}

// Reserved writes may grow a full store until deletes would be slowed down. A rejected write uses none of that space.
func TestReservedWritesStopBeforePressure(t *testing.T) {
	d := newSampledDisk(t)
	if err := d.admitReserved(1 << 40); err != nil || d.hasDeletes.Load() {
		t.Errorf("a store that is not full: got %v, and a flush is scheduled: %t", err, d.hasDeletes.Load())
	}
	d.sample(3*testMinFree + 100)
	for _, c := range []struct {
		growth int64
		want   error
	}{{101, store.ErrFull}, {60, nil}, {-50, nil}, {41, store.ErrFull}, {40, nil}, {1, store.ErrFull}} {
		err := d.admitReserved(c.growth)
		if flushes := d.hasDeletes.Swap(false); !errors.Is(err, c.want) || flushes != (err == nil) {
			t.Errorf("%+v: got %v, and a flush is scheduled: %t", c, err, flushes)
		}
	}
	d.sample(2 * testMinFree)
	if err := d.admitReserved(0); err != nil {
		t.Errorf("a write that does not grow the store, under pressure: %v", err)
	}
}

func TestPressureSlowsAndLimitsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			free         int64
			delay        time.Duration
			pendingLimit int64
			written      int64
			isRejected   bool
		}{
			{3 * testMinFree, 0, testBallast / 2, testReserve, false},
			{5 * testMinFree / 2, throttleStep / 4, testBallast / 8, testReserve, false},
			{2 * testMinFree, throttleStep / 2, testBallast / 8, testMinFree / 2, false},
			{2 * testMinFree, throttleStep / 2, testBallast / 8, testMinFree/2 + 1, true},
			{testMinFree, time.Second, testBallast / 8, 0, false},
		} {
			d := newSampledDisk(t)
			d.recordWritten(testReserve) // Writes from before the pressure do not count
			d.sample(c.free)
			d.recordWritten(c.written)
			start := time.Now()
			d.throttleCommit(nil)
			delay, limit, err := time.Since(start), d.pendingLimit(), d.admitAny()
			if delay != c.delay || limit != c.pendingLimit || errors.Is(err, store.ErrFull) != c.isRejected {
				t.Errorf("%+v: got a delay of %v, a limit of %d bytes and the error %v", c, delay, limit, err)
			}
		}
	})
}

// Fast writes must not use up the reserve between two periodic samples.
func TestWritesRequestSamples(t *testing.T) {
	d := newSampledDisk(t)
	for i, c := range []struct {
		written int64
		want    bool
	}{{1 << 20, false}, {1, true}, {1, false}, {1 << 20, true}} {
		d.recordWritten(c.written)
		if got := takeSignal(d.wakeup); got != c.want {
			t.Errorf("write %d requested a sample: %t", i, got)
		}
	}
}

func takeSignal(s wait.Signal) bool {
	select {
	case <-s:
		return true
	default:
		return false
	}
}

func TestValuesAreCopiedOnlyWithEnoughSpace(t *testing.T) {
	for _, c := range []struct {
		isFull          bool
		free, blobBytes int64
		want            bool
	}{
		{false, 0, 1 << 30, false}, // The file system does not report its free space
		{true, 1 << 30, 0, true},
		{false, 150, 50, false},
		{false, 149, 50, true},
		{false, 300, 1 << 30, false},
		{false, 299, 1 << 30, true},
	} {
		m := &spaceMonitor{reserve: 100}
		m.full.Store(c.isFull)
		m.free.Store(c.free)
		m.blobBytes.Store(c.blobBytes)
		if got := m.lacksSpaceToCopyValues(); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestDefaultReserve(t *testing.T) {
	for capacity, want := range map[uint64]uint64{0: 256 << 20, 400: 100, 4 << 30: 256 << 20, 100 << 30: 1 << 30} {
		mem := vfs.NewMem()
		mem.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: capacity})
		if got := layout.DefaultReserve(mem, ""); got != want {
			t.Errorf("a disk of %d bytes has a reserve of %d, want %d", capacity, got, want)
		}
	}
}

// Each level of admission accepts its own kinds of write, and those of all stricter levels.
func TestFullStoreAdmitsWritesByKind(t *testing.T) {
	const all, replacements, deletes, nothing = 0, 1, 2, 3
	none := store.Record{}
	writes := []struct {
		old, next  store.Record
		useReserve bool
		lastLevel  int
	}{
		{none, itemAt(2, 0), false, all},
		{none, promiseAt(2), false, all},
		{none, tombstoneAt(2), false, deletes},
		{promiseAt(1), promiseAt(2), false, replacements},
		{promiseAt(1), itemAt(2, 0), false, all},
		{tombstoneAt(1), itemAt(2, 0), false, all},
		{itemAt(1, 10), itemAt(2, 11), false, all},
		{itemAt(1, 10), itemAt(2, 10), false, replacements},
		{itemAt(1, 10), tombstoneAt(2), false, deletes},
		{itemAt(1, 10), itemAt(2, 10), true, deletes},
		{itemAt(1, 10), itemAt(2, 11), true, all}, // No space is spare
	}
	s := openSmallStore(t)
	setLevel := func(level int) {
		s.space.full.Store(level >= replacements)
		s.space.rejectValues.Store(level >= deletes)
		s.SetFilesMissing(level == nothing)
	}
	for level := all; level <= nothing; level++ {
		for i, c := range writes {
			key := fmt.Sprint(level, "-", i)
			if setLevel(all); c.old.Kind() != store.KindNone {
				s.put(key, c.old)
			}
			setLevel(level)
			w, want, wantErr := newWrite(key, c.old, c.next), c.next, error(nil)
			if w.UseReserve = c.useReserve; level > c.lastLevel {
				want, wantErr = c.old, store.ErrFull
			}
			if err := s.write(w); !errors.Is(err, wantErr) {
				t.Errorf("level %d, write %d: got %v, want %v", level, i, err, wantErr)
			}
			s.expectRecord(key, want)
			if c.old.Kind() == store.KindNone {
				isWritten, done := s.startWriteNew("bulk"+key, c.next)
				if err := done.wait(); err != nil || isWritten != (wantErr == nil) {
					t.Errorf("level %d: WriteNew has written record %d: %t, %v", level, i, isWritten, err)
				}
			}
		}
	}
	checkCounts(t, s.Engine)
}

// Both write paths stop exactly at the limit on pending writes.
func TestWritesStopAtPendingLimit(t *testing.T) {
	const limit = 1000
	s := openSmallStore(t, func(cfg *Config) { cfg.MaxPendingBytes = limit })
	for pending, want := range map[int64]error{limit - 1: nil, limit: store.ErrBusy} {
		key := fmt.Sprint(pending)
		s.mem.pendingBytes.Add(pending)
		err := s.write(newWrite(key, store.Record{}, itemAt(1, 1)))
		mustBarrier(t, s.Engine)
		isWritten, done := s.startWriteNew("bulk"+key, itemAt(1, 1))
		if !errors.Is(err, want) || done.wait() != nil || isWritten != (want == nil) {
			t.Errorf("with %d pending bytes, Write returned %v and WriteNew wrote: %t", pending, err, isWritten)
		}
		mustBarrier(t, s.Engine)
		s.mem.pendingBytes.Add(-pending)
	}
}

// Both write paths accept the same keys and records.
func TestInvalidWritesAreRejected(t *testing.T) {
	s := openSmallStore(t)
	for _, c := range []struct {
		keyLen  int
		record  store.Record
		isValid bool
	}{
		{maxKeyLength, itemAt(1, 1), true},
		{maxKeyLength + 1, itemAt(1, 1), false},
		{0, itemAt(1, minSplitBytes), true},
		{1, store.Record{}, false},
	} {
		key := strings.Repeat("k", c.keyLen)
		isWritten, done := s.startWriteNew(key, c.record)
		check(t, done.wait())
		if isWritten {
			s.expectRecord(key, c.record)
			checkCounts(t, s.Engine)
			check(t, storetest.Purge(s, 1, testHash(key), []byte(key), c.record.Ballot))
		}
		err := s.write(newWrite(key, store.Record{}, c.record))
		if isWritten != c.isValid || (err == nil) != c.isValid {
			t.Errorf("a key of %d bytes: WriteNew wrote: %t, and Write returned %v", c.keyLen, isWritten, err)
		}
	}
	checkCounts(t, s.Engine)
}

// A lazy write waits for the timer, unless the pending writes have reached half of their limit.
func TestLazyWriteIsCommittedUnaided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 10_000
		s := openSmallStore(t, func(cfg *Config) { cfg.MaxPendingBytes = limit })
		for i, c := range []struct {
			weight int
			want   time.Duration
		}{{300, lazySyncDelay}, {limit/2 - 1, lazySyncDelay}, {limit / 2, 0}, {300, lazySyncDelay}} {
			synctest.Wait()
			w, start := newWrite(fmt.Sprint(i), store.Record{}, itemAt(1, c.weight-writeOverhead-1)), time.Now()
			w.LazySync = true
			if err := s.write(w); err != nil || time.Since(start) != c.want {
				t.Errorf("%+v: the write ended after %v: %v", c, time.Since(start), err)
			}
		}
		// A commit takes the lazy write and stops the timer. The next lazy write must start it again.
		for _, key := range []string{"early", "late"} {
			w := newWrite(key, store.Record{}, itemAt(1, 1))
			w.LazySync = true
			done := s.startWrite(w)
			if key == "early" {
				mustBarrier(t, s.Engine)
			}
			time.Sleep(lazySyncDelay)
			if synctest.Wait(); len(done) == 0 {
				t.Errorf("the %s write is still pending", key)
			}
		}
	})
}
