package disk

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
	"unkai/internal/test/testenv"
)

// An idle store that is full of deleted values must compact them. Pebble sees no reason to:
// a tombstone record is an ordinary small value to it.
func TestFullStoreReclaimsDeletedValues(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restart), func(t *testing.T) {
			d := newSmallDisk(vfs.NewMem(), 64<<20)
			e := mustOpen(t, withInlineValues(configOnDisk(d)))
			client := newTestClient(t, e)
			if err := client.setValues("k", 8<<20, 10_000); err != nil {
				t.Fatal(err)
			}
			if err := e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
				t.Fatal(err)
			}
			e.db.isReclaiming.Store(true) // Blocks passes: setFreeBytes would take the space that they free
			if err := client.writeRecords(slices.Collect(maps.Keys(client.ballots)), func(b kv.Ballot) store.Record {
				return store.Record{Ballot: b, Promise: b, Tombstone: true}
			}); err != nil {
				t.Fatal(err)
			}
			e.db.TestOnlyWaitForCleaning()
			if restart {
				mustClose(t, e)
			}
			d.setFreeBytes(7 << 20) // with the ballast of 8 MiB, just below the reserve of 16 MiB
			if restart {
				e = mustOpen(t, withInlineValues(configOnDisk(d)))
				client.e = e
			} else {
				e.db.isReclaiming.Store(false)
			}
			defer mustClose(t, e)
			eventually(t, func() error {
				e.space.requestSample()
				if s := e.Stats(); s.Full || s.UsedBytes > 6<<20 {
					return fmt.Errorf("full=%t with %d bytes used", s.Full, s.UsedBytes)
				}
				return nil
			})
			if err := client.setValues("new", 100_000, 1000); errors.Is(err, store.ErrFull) {
				t.Error(err)
			}
			client.checkAll()
		})
	}
}

// Reserved writes work on a disk that another process has filled, and leave most of the ballast to
// deletes.
func TestReservedWritesOnAFullDisk(t *testing.T) {
	d := newSmallDisk(vfs.NewMem(), 64<<20)
	e := mustOpen(t, configOnDisk(d))
	defer mustClose(t, e)
	done := newWaiter()
	write := func(key string, expect kv.Ballot, r store.Record, reserved bool) error {
		e.Write(&store.Write{Key: []byte(key), Hash: testHash(key), ExpectedBallot: expect, ExpectedPromise: expect, Record: r, UseReserve: reserved, Callback: done})
		return done.wait()
	}
	item := benchRecord(1, incompressibleBytes(1000))
	if err := write("k", 0, item, false); err != nil {
		t.Fatal(err)
	}
	d.setFreeBytes(0)
	promised := item
	promised.Promise = 2
	eventually(t, func() error {
		if e.space.requestSample(); !e.space.rejectValues.Load() || e.space.spare.Load() > 2<<20 {
			return errors.New("the store has not noticed the full disk")
		}
		return nil
	})
	if err := write("k", 1, promised, false); !errors.Is(err, store.ErrFull) {
		t.Errorf("a promise without the reserve: %v", err)
	}
	if err := errors.Join(write("k", 1, promised, true), write("new", 0, item, true)); err != nil {
		t.Error(err)
	}
	if err := write("large", 0, benchRecord(1, incompressibleBytes(3<<20)), true); !errors.Is(err, store.ErrFull) {
		t.Errorf("a value larger than a quarter of the ballast: %v", err)
	}
}

// Under load, each step of a pass rewrites the base level. For 32 GB of SSTables, that must add a
// quarter to the pass, and at most double it on a disk that is almost full.
func TestRewriteStepsAmortizeBaseLevel(t *testing.T) {
	const capacity, stored = 64 << 30, 32 << 30
	baseLevel := sizesForCapacity(capacity).baseLevel
	for free, limit := range map[int64]int64{capacity - stored: stored / 4, capacity / 100: stored} {
		step, _ := rewriteStepLimits(baseLevel, free, false, false)
		if overhead := stored / step * baseLevel; overhead > limit || step > free/4 {
			t.Errorf("with %d MB free, steps of %d MB rewrite %d MB of the base level", free>>20, step>>20, overhead>>20)
		}
	}
}

// compactionGate counts the SSTables that compactions create, and blocks the first one.
type compactionGate struct {
	vfs.FS
	created atomic.Int64
	opened  chan struct{}
}

func (g *compactionGate) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == pebblefs.CompactionCategory && strings.HasSuffix(name, ".sst") && g.created.Add(1) == 1 {
		<-g.opened
	}
	return g.FS.Create(name, c)
}

// startBlockedPass starts a rewrite pass over about ten SSTables, and blocks it until release is called.
func startBlockedPass(t *testing.T) (s *blobStore, g *compactionGate, release func()) {
	s = openBlobStore(t)
	s.setKeys(numberedKeys(0, 800, 1))
	s.compactAll()
	g = &compactionGate{FS: s.cfg.FS, opened: make(chan struct{})}
	release = sync.OnceFunc(func() { close(g.opened) })
	t.Cleanup(release)
	s.restart(func() { s.cfg.FS = g })
	s.setKeys(numberedKeys(0, 800, 20))
	s.e.reclaim.requestRewritePass()
	eventually(t, func() error {
		if s.e.space.requestSample(); g.created.Load() == 0 {
			return errors.New("the pass has not started")
		}
		return nil
	})
	return s, g, release
}

// One step of a pass can take minutes, so Close must not wait for its end.
func TestCloseCancelsCompaction(t *testing.T) {
	s, g, release := startBlockedPass(t)
	var closing sync.WaitGroup
	closing.Go(func() { mustClose(t, s.e) })
	eventually(t, func() error {
		if !s.e.db.guard.CancelCompactions.Load() {
			return errors.New("Close has not reached Pebble")
		}
		return nil
	})
	release()
	closing.Wait()
	if n := g.created.Load(); n != 1 {
		t.Errorf("the compaction created %d SSTables, want 1", n)
	}
	s.e = mustOpen(t, s.cfg)
	s.expectIntact()
}

// Level 0 is compacted during a long step of a pass, also on a machine with few cores.
func TestRewriteStepDoesNotStarveLevel0(t *testing.T) {
	s, g, _ := startBlockedPass(t)
	for i := range 15 {
		s.setKeys(numberedKeys(i, 800, 20))
		if err := s.e.db.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	// Pebble's scheduler starts a compaction that has had to wait on its own goroutine, after the flush has returned.
	eventually(t, func() error {
		if m := s.e.db.Metrics(); g.created.Load() == 1 && m.Compact.NumInProgress < 2 {
			return fmt.Errorf("level 0 has %d sublevels, and no compaction has started for it", m.Levels[0].Sublevels)
		}
		return nil
	})
}
