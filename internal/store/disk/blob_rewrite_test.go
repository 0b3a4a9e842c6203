package disk

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/test/testenv"
)

// skipRewritePause ends the current pause and reports whether there was one.
func (s *blobStore) skipRewritePause() bool {
	wasPaused := s.e.db.rewrites.isPaused()
	if wasPaused {
		s.e.db.rewrites.pausedUntil.Store(nil)
	}
	s.e.space.requestSample()
	return wasPaused
}

// deleteMostKeys deletes the first 400 keys and four fifths of the others, except for those in keep.
// That makes the first blob file the emptiest. It leaves the rewrites paused.
func (s *blobStore) deleteMostKeys(count int, keep []string) {
	s.e.db.rewrites.pausedUntil.Store(new(time.Now().Add(maxRewritePause)))
	keys := slices.DeleteFunc(numberedKeys(400, count, 1), func(key string) bool { return testHash(key)%5 == 0 })
	s.deleteKeys(slices.DeleteFunc(append(keys, numberedKeys(0, 400, 1)...), func(key string) bool { return slices.Contains(keep, key) }))
	s.compactAll()
}

// A corrupt value that no replica restores stays corrupt, and does not block the other rewrites.
func TestCorruptValueDoesNotBlockRewrites(t *testing.T) {
	testenv.SkipIfShort(t)
	flipBit := func(s *blobStore, path string) error {
		data, err := s.mem.UnsafeGetFileDataBuffer(path)
		if err == nil {
			data[len(data)/2] ^= 4
		}
		return err
	}
	t.Run("flipped bit", func(t *testing.T) { checkRewritesAfterDamage(t, false, flipBit) })
	t.Run("evacuated during a scan", func(t *testing.T) {
		testenv.SkipIfShort(t)
		checkRewritesAfterDamage(t, true, flipBit)
	})
	t.Run("corrupt index", func(t *testing.T) {
		testenv.SkipIfShort(t)
		checkRewritesAfterDamage(t, false, func(s *blobStore, path string) error {
			data, err := s.mem.UnsafeGetFileDataBuffer(path)
			if err == nil {
				data[len(data)-pebblefmt.BlobFooterSize-8] ^= 4
			}
			return err
		})
	})
}

func checkRewritesAfterDamage(t *testing.T, duringScan bool, damage func(*blobStore, string) error) {
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 3000, 1))
	s.compactAll()
	blobs, _ := s.listFiles(".blob")
	s.restart(func() {
		if err := damage(s, blobs[0]); err != nil {
			t.Fatal(err)
		}
	})
	corrupt := s.checkValues()
	if len(corrupt) == 0 {
		t.Fatal("no record is corrupt")
	}
	s.restoreKeys(corrupt[1:])
	corrupt = corrupt[:1]
	s.deleteMostKeys(3000, corrupt)
	if duringScan {
		s.pinValues(func() {
			id, err := strconv.ParseUint(strings.TrimSuffix(s.mem.PathBase(blobs[0]), ".blob"), 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			if remains, err := s.e.reclaim.newEvacuator().Evacuate(t.Context(), id, true); remains || err != nil {
				t.Fatalf("the evacuation left records: %t, %v", remains, err)
			}
		})
	}
	eventually(t, func() error {
		s.skipRewritePause()
		s.forceBlobRewrite()
		if now, size := s.listFiles(".blob"); slices.Contains(now, blobs[0]) || size > 1200<<10 {
			return fmt.Errorf("%d blob files use %d bytes", len(now), size)
		}
		return nil
	})
	s.restart(func() {})
	if got := s.checkValues(); !slices.Equal(got, corrupt) {
		t.Fatalf("%v are corrupt, want %v", got, corrupt)
	}
	s.checkScansReport(corrupt)
	s.restoreKeys(corrupt)
	s.expectIntact()
	checkCounts(t, s.e)
}

// Values survive any number of rewrites that fail with an I/O error.
func TestReadErrorsDoNotDestroyValues(t *testing.T) {
	testenv.SkipIfShort(t)
	s := openBlobStore(t)
	s.setKeys(numberedKeys(0, 1500, 1))
	s.compactAll()
	blobs, _ := s.listFiles(".blob")
	var failing atomic.Bool
	s.restart(func() {
		failing.Store(true)
		s.cfg.FS = errorfs.Wrap(s.cfg.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if failing.Load() && op.Path == blobs[0] && op.Kind == errorfs.OpFileReadAt {
				return syscall.EIO
			}
			return nil
		}))
	})
	unreadable := s.checkValues()
	s.restoreKeys(unreadable[1:])
	s.deleteMostKeys(1500, unreadable[:1])
	pauses := 0
	eventually(t, func() error {
		if s.skipRewritePause() {
			pauses++
		}
		if pauses < 100 {
			return fmt.Errorf("only %d rewrites failed", pauses)
		}
		return nil
	})
	failing.Store(false)
	s.expectIntact()
}

// A long pause ends early when the store becomes full.
func TestFullStoreShortensRewritePause(t *testing.T) {
	s := openBlobStore(t)
	s.e.db.rewrites.pausedUntil.Store(new(time.Now().Add(maxRewritePause)))
	s.disk.setFreeBytes(7 << 20)
	eventually(t, func() error {
		if s.e.space.requestSample(); time.Until(*s.e.db.rewrites.pausedUntil.Load()) > time.Minute {
			return errors.New("the rewrites are still paused for more than a minute")
		}
		return nil
	})
}

// Pebble neither closes nor removes the output of a failed rewrite. An open file would keep its space.
func TestFailedRewriteClosesItsOutput(t *testing.T) {
	s := openBlobStore(t)
	isClosed := false
	r := blobRewriter{db: s.e.db, output: &rewriteOutput{name: "output.blob", closeOnce: func() error {
		isClosed = true
		return nil
	}}}
	if r.onEnd(pebble.BlobFileRewriteInfo{Err: syscall.ENOSPC}); !isClosed || !r.isPaused() {
		t.Errorf("closed is %t, and paused is %t", isClosed, r.isPaused())
	}
}
