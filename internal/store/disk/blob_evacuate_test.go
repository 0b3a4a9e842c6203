package disk

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
)

// evacuatedStore has a blob file with one value in each block, of which "corrupt" is corrupt. The value of "other"
// is in a second file. The store starts no reclaim job automatically.
type evacuatedStore struct {
	*smallStore
	fileID     uint64
	failsReads atomic.Bool
}

var evacuatedRecords = map[string]store.Record{
	"intact": itemAt(1, blockSize), "corrupt": benchRecord(1<<16, incompressibleBytes(3 * blockSize)[2*blockSize:]),
}

func openEvacuatedStore(t *testing.T) *evacuatedStore {
	s := new(evacuatedStore)
	s.smallStore = openSmallStore(t, func(cfg *Config) {
		cfg.FS = errorfs.Wrap(cfg.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".blob") && s.failsReads.Load() {
				return syscall.EIO
			}
			return nil
		}))
	})
	for key, r := range evacuatedRecords {
		s.put(key, r)
	}
	check(t, s.db.Flush())
	s.put("other", itemAt(1, minSplitBytes))
	s.compactAll()
	names, err := s.dir.List()
	check(t, err)
	s.fileID = pebblefmt.ClassifyFiles(names).Blobs[0]
	data, err := s.files.UnsafeGetFileDataBuffer(s.dir.Join(pebblefmt.BlobName(s.fileID)))
	check(t, err)
	data[bytes.Index(data, evacuatedRecords["corrupt"].Item.Value[:16])] ^= 1
	s.reopen()
	s.db.isReclaiming.Store(true)
	return s
}

// separatedKeys returns the keys whose values are in any blob file, and not in the memtable.
func (s *evacuatedStore) separatedKeys() (keys []string) {
	it, err := s.db.NewIter(nil)
	check(s.t, err)
	for _, key := range []string{"corrupt", "intact", "other"} {
		it.SeekGE(bodyKeyOf(key))
		if it.LazyValue().Fetcher != nil {
			keys = append(keys, key)
		}
	}
	check(s.t, it.Close())
	return keys
}

// An evacuation copies the readable values of one file. It gives up a corrupt value only after maxEvacuations, and
// never a value with an I/O error. Only a complete evacuation requests a pass.
func TestEvacuationGivesUpOnlyCorruptValues(t *testing.T) {
	s := openEvacuatedStore(t)
	evacuate := func(times int, wantsPass bool, separated ...string) {
		t.Helper()
		for range times {
			check(t, s.reclaim.runEvacuation(s.fileID))
		}
		if got := s.separatedKeys(); !slices.Equal(got, separated) || s.reclaim.passWanted.Load() != wantsPass {
			t.Fatalf("%v are separated, want %v; a pass is requested: %t", got, separated, s.reclaim.passWanted.Load())
		}
	}
	s.failsReads.Store(true)
	evacuate(maxEvacuations+1, false, "corrupt", "intact", "other")
	s.failsReads.Store(false)
	s.reclaim.evacuation.fileID++ // The attempts were for another file

	s.space.full.Store(true)
	if err := s.reclaim.runEvacuation(s.fileID); !errors.Is(err, store.ErrFull) {
		t.Errorf("without space: got %v", err)
	}
	s.space.full.Store(false)
	evacuate(maxEvacuations, false, "corrupt", "other")
	evacuate(1, true, "other")
	s.expectRecord("intact", evacuatedRecords["intact"])
	if _, err := s.get("corrupt"); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("the placeholder reads as %v", err)
	}

	// The rewrites resume once no SSTable references the file.
	s.db.rewrites.pausedUntil.Store(new(time.Now().Add(maxRewritePause)))
	s.db.rewrites.corruptFile.Store(s.fileID)
	for _, isReferenced := range []bool{true, false} {
		check(t, s.reclaim.resumeRewrites())
		if s.db.rewrites.isPaused() != isReferenced || (s.db.rewrites.corruptFile.Load() != 0) != isReferenced {
			t.Errorf("referenced is %t, and paused is %t", isReferenced, s.db.rewrites.isPaused())
		}
		s.compactAll()
	}
	s.reclaim.cancel()
	if err := s.reclaim.runEvacuation(s.fileID); err == nil {
		t.Error("an evacuation runs during Close")
	}
}

// The keys that an evacuation has selected may be overwritten, purged or unreadable when it copies them.
func TestEvacuationChecksKeysAgain(t *testing.T) {
	s := openEvacuatedStore(t)
	for _, c := range []struct {
		key                                   string
		replaceCorrupt, failsReads, isSkipped bool
	}{
		{"purged", true, false, false},
		{"other", true, false, false},
		{"corrupt", false, false, true},
		{"intact", true, true, true},
	} {
		s.failsReads.Store(c.failsReads)
		key := bodyKeyOf(c.key)
		var isSkipped bool
		check(t, s.commits.runExclusive(func() (err error) {
			isSkipped, err = s.reclaim.newEvacuator().CopyRecords([][]byte{key}, s.fileID, c.replaceCorrupt)
			return err
		}))
		if got := s.separatedKeys(); isSkipped != c.isSkipped || len(got) != 3 {
			t.Errorf("%+v: skipped is %t, and %v are separated", c, isSkipped, got)
		}
	}
}

// After the rewrites of a corrupt file have failed, the store evacuates and deletes the file unaided.
func TestCorruptBlobFileIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openEvacuatedStore(t)
		for range maxEvacuations + 1 {
			s.db.rewrites.corruptFile.Store(s.fileID)
			s.db.isReclaiming.Store(false)
			time.Sleep(2 * spaceSampleInterval)
		}
		time.Sleep(time.Second)
		if hasFile(s.dir, pebblefmt.BlobName(s.fileID)) {
			t.Error("the file remains")
		}
		s.expectRecord("intact", evacuatedRecords["intact"])
	})
}

// Each row is the outcome of a rewrite after one with a pause of a second.
func TestOutcomesOfBlobRewrite(t *testing.T) {
	errUnreadable := fmt.Errorf("reading: %w", pebblefs.ErrBlobUnreadable)
	type outcome struct {
		pause                               time.Duration
		evacuates, keepsOutput, failsEngine bool
	}
	for _, c := range []struct {
		name               string
		err                error
		outputSize         uint64
		hasOutput, isKnown bool // Pebble removes an output that it knows of
		want               outcome
	}{
		{"space was freed", nil, 9, true, true, outcome{keepsOutput: true}},
		{"no space was freed", nil, 10, true, false, outcome{pause: 2 * time.Second, keepsOutput: true}},
		{"canceled", pebble.ErrCancelledCompaction, 0, false, false, outcome{}},
		{"corrupt input", errUnreadable, 0, false, false, outcome{pause: 2 * time.Second, evacuates: true}},
		{"corrupt after the check", errUnreadable, 0, true, false, outcome{pause: 2 * time.Second, failsEngine: true}},
		{"no space for the output", syscall.ENOSPC, 0, false, false, outcome{pause: minRewritePause}},
		{"no space for the values", syscall.ENOSPC, 0, true, false, outcome{pause: minRewritePause}},
		{"no space for the edit", syscall.ENOSPC, 0, true, true, outcome{pause: minRewritePause, keepsOutput: true}},
		{"I/O error", syscall.EIO, 0, false, false, outcome{pause: 2 * time.Second, failsEngine: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			e, dir := newEngine(testConfig(nil)), layout.Directory{FS: fileSet{}.mount(t), Path: "data"}
			e.db.guard = &pebblefs.Guard{FS: dir.FS, Dir: dir.Path, HasFailed: new(atomic.Bool)}
			r := &blobRewriter{db: e.db, pause: time.Second}
			if c.hasOutput {
				check(t, dir.WriteFile("output.blob", nil))
				r.output = &rewriteOutput{name: dir.Join("output.blob"), closeOnce: func() error { return nil }}
			}
			info := pebble.BlobFileRewriteInfo{Err: c.err, Input: pebble.BlobFileInfo{BlobFileID: 7, ValueSize: 10}}
			if info.Output.ValueSize = c.outputSize; c.isKnown {
				info.Output.DiskFileNum = 8
			}
			r.onEnd(info)
			got := outcome{0, r.corruptFile.Load() == 7, hasFile(dir, "output.blob"), e.health.hasFailed.Load()}
			for ; r.isPaused(); time.Sleep(minRewritePause) {
				r.limitPause(time.Minute) // It never extends a pause
				got.pause += minRewritePause
			}
			isStuck := c.hasOutput && errors.Is(c.err, errUnreadable)
			if got != c.want || e.health.pebbleStuck.Load() != isStuck {
				t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
			}
		})
	}
}
