package pebblefs

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// workFS delays each write to simulate a compaction's work between writes.
type workFS struct {
	vfs.FS
	work time.Duration
}

type workFile struct {
	vfs.File
	work time.Duration
}

func (w *workFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := w.FS.Create(name, c)
	return &workFile{f, w.work}, err
}

func (f *workFile) Write(p []byte) (int, error) {
	time.Sleep(f.work)
	return f.File.Write(p)
}

// workPolicy is a filter policy whose keys each take keyWork.
type workPolicy struct{ pebble.FilterPolicy }

type workFilter struct{ pebble.FilterWriter }

const keyWork = time.Millisecond / keysPerStep

func (p workPolicy) NewWriter(t pebble.FilterType) pebble.FilterWriter {
	return workFilter{p.FilterPolicy.NewWriter(t)}
}

func (f workFilter) AddKey(key []byte) {
	time.Sleep(keyWork)
	f.FilterWriter.AddKey(key)
}

// A flush sleeps as long as it works, also if its keys are too small to fill a write to the file.
func TestFlushIsThrottled(t *testing.T) {
	const steps = 50
	for unthrottled, want := range map[bool]time.Duration{
		true:  steps * time.Millisecond,
		false: (2*steps - 1) * time.Millisecond, // The first step only starts the clock
	} {
		synctest.Test(t, func(t *testing.T) {
			g := new(Guard)
			g.Unthrottled.Store(unthrottled)
			options := &pebble.Options{FS: vfs.NewMem(), DisableWAL: true, FormatMajorVersion: pebble.FormatValueSeparation}
			options.Levels[0].FilterPolicy = g.ThrottleTables(workPolicy{bloom.FilterPolicy(10)})
			db, err := pebble.Open("", options)
			if err != nil {
				t.Fatal(err)
			}
			for i := range steps * keysPerStep {
				err = errors.Join(err, db.Set(fmt.Append(nil, i), nil, pebble.NoSync))
			}
			start := time.Now()
			err = errors.Join(err, db.Flush())
			took := time.Since(start)
			if err = errors.Join(err, db.Close()); err != nil || took != want {
				t.Errorf("unthrottled %t: the flush took %v and returned %v, want %v", unthrottled, took, err, want)
			}
		})
	}
}

// The rewrite of a blob file sleeps as long as it works, unless throttling is off. The WAL is never throttled.
func TestBlobRewritesAreThrottled(t *testing.T) {
	for _, c := range []struct {
		name        string
		unthrottled bool
		work        time.Duration
		writes      int
		want        time.Duration
	}{
		{"store/000001.blob", false, time.Millisecond, 101, 201 * time.Millisecond}, // The first write only starts the clock
		{"store/000001.blob", false, time.Millisecond / 10, 101, 20*time.Millisecond + time.Millisecond/10},
		{"store/000001.blob", false, time.Second, 3, 3*time.Second + 2*maxWorkInterval},
		{"store/000001.blob", true, time.Millisecond, 101, 101 * time.Millisecond},
		{"store/000001.log", false, time.Millisecond, 101, 101 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			mem := vfs.NewMem()
			g := &Guard{
				FS: &workFS{mem, c.work}, Dir: "store", HasFailed: new(atomic.Bool),
				Fail: func(err error) { t.Error(err) },
			}
			g.Unthrottled.Store(c.unthrottled)
			if err := mem.MkdirAll(filepath.Dir(c.name), 0o755); err != nil {
				t.Fatal(err)
			}
			category := vfs.WriteCategoryUnspecified
			if filepath.Ext(c.name) == ".blob" {
				category = BlobRewriteCategory
			}
			f, err := g.Create(c.name, category)
			if err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			for range c.writes {
				if n, err := f.Write([]byte("x")); n != 1 || err != nil {
					t.Fatal(n, err)
				}
			}
			if took := time.Since(start); took != c.want {
				t.Errorf("%s, unthrottled %t: %d writes of %s took %s, want %s",
					c.name, c.unthrottled, c.writes, c.work, took, c.want)
			}
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestFlushPausesOnlyWhileItIsAheadOfTheWAL(t *testing.T) {
	const writes = 10
	for _, c := range []struct {
		category    vfs.DiskWriteCategory
		unthrottled bool
		logged      int // Bytes written to the WAL for each write to the blob file
		want        time.Duration
	}{
		{FlushCategory, false, blobWriteSize / 2, writes * maxFlushPauses * minThrottleSleep},
		{FlushCategory, false, blobWriteSize, 0},
		{FlushCategory, true, 0, 0},
		{CompactionCategory, false, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &Guard{FS: vfs.NewMem(), Dir: ".", HasFailed: new(atomic.Bool)}
			g.Unthrottled.Store(c.unthrottled)
			g.WALs.written.Store(1 << 30) // Earlier writes do not count
			wal, walErr := g.Create("000001.log", vfs.WriteCategoryUnspecified)
			blob, blobErr := NewBlobFS(g, nil, nil).Create("000002.blob", c.category)
			start := time.Now()
			for i := 0; i < writes && walErr == nil && blobErr == nil; i++ {
				_, walErr = wal.Write(make([]byte, c.logged))
				_, blobErr = blob.Write(make([]byte, blobWriteSize))
			}
			if took, err := time.Since(start), errors.Join(walErr, blobErr); took != c.want || err != nil {
				t.Errorf("%+v: the writes took %s and returned %v", c, took, err)
			}
		})
	}
}

func TestIsBackgroundBehind(t *testing.T) {
	for _, c := range []struct {
		memtables int64
		size      uint64 // Of all memtables, of which a full one has 100
		sublevels int32
		want      bool
	}{
		{1, 100, 0, false}, {2, 200, 4, false}, {3, 300, 0, true}, {1, 100, 5, true},
		{8, 199, 0, false}, // The first flush after a start
	} {
		var m pebble.Metrics
		m.MemTable.Count, m.Levels[0].Sublevels = c.memtables, c.sublevels
		m.MemTable.Size = c.size
		if IsBackgroundBehind(&m, 100) != c.want {
			t.Errorf("%d memtables, %d sublevels: want %t", c.memtables, c.sublevels, c.want)
		}
	}
}
