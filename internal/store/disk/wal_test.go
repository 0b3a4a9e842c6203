package disk

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// A recycled WAL with no records of its own still contains the previous WAL's data.
func TestRepeatedCrashesWithEmptyRecycledWAL(t *testing.T) {
	for flushes := range 4 {
		mem, l, rng := vfs.NewCrashableMem(), newLedger(), rand.New(rand.NewPCG(1, 2))
		e := mustOpen(t, testConfig(mem))
		for range flushes {
			writeRandomKeys(t, e, l, rng, 20)
			mustBarrier(t, e)
			if err := e.db.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		for range 3 {
			mem = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
			mustClose(t, e)
			e = mustOpen(t, testConfig(mem))
			checkSurvivors(t, e, l.copyAcked(), l.written)
		}
		mustClose(t, e)
	}
}

// syncCountingFS counts WAL fsyncs, and those before which the file had grown.
type syncCountingFS struct {
	vfs.FS
	syncs, grown atomic.Int64
}

func (s *syncCountingFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, c)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return f, err
	}
	return &syncCountingFile{File: f, fs: s}, nil
}

type syncCountingFile struct {
	vfs.File
	fs     *syncCountingFS
	length int64
}

func (f *syncCountingFile) SyncData() error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	f.fs.syncs.Add(1)
	if info.Size() > f.length {
		f.fs.grown.Add(1)
		f.length = info.Size()
	}
	return f.File.SyncData()
}

// writeEach writes n records, each in its own commit group.
func writeEach(t *testing.T, e *Engine, n, size int) {
	t.Helper()
	for i := range n {
		key, done := strconv.Itoa(i), newWaiter()
		rec := crashRecord(key, 1<<16)
		rec.Tombstone, rec.Item = false, kv.Item{Value: make([]byte, size), CAS: 1}
		e.Write(&store.Write{Hash: testHash(key), Key: []byte(key), Record: rec, Callback: done})
		if err := done.wait(); err != nil {
			t.Fatal(err)
		}
	}
}

// An fsync of a file that has grown must also write the file's length.
func TestSmallGroupsRarelyGrowWAL(t *testing.T) {
	fs := &syncCountingFS{FS: vfs.NewMem()}
	e := mustOpen(t, testConfig(fs))
	defer mustClose(t, e)
	writeEach(t, e, 500, 100)
	if syncs, grown := fs.syncs.Load(), fs.grown.Load(); syncs < 500 || grown > 10 {
		t.Errorf("the WAL had grown before %d of %d fsyncs", grown, syncs)
	}
}

func TestLargeGroupsAreWrittenOnce(t *testing.T) {
	const n, size = 40, 2 * pebblefs.MaxPaddedGroup
	fs := &syncCountingFS{FS: vfs.NewMem()}
	e := mustOpen(t, testConfig(fs))
	defer mustClose(t, e)
	writeEach(t, e, n, size)
	if grown := fs.grown.Load(); grown < n {
		t.Errorf("%d of %d groups were written over zeros", n-grown, n)
	}
}
