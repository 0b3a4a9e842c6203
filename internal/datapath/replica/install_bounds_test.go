package replica

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// RaiseBounds either stores both bounds durably or reports an error. It lowers neither.
func TestRaiseBounds(t *testing.T) {
	bounds := func(minBallot, watermark uint64) purge.Bounds {
		return purge.Bounds{MinBallot: kv.MakeBallot(minBallot, 0), Watermark: kv.Watermark{Counter: watermark}}
	}
	for _, next := range []purge.Bounds{{}, bounds(4, 6), bounds(5, 5), bounds(6, 4), bounds(6, 6), bounds(0, 6)} {
		for _, failing := range []string{"", "RaiseMinBallot", "SetWatermark", "Barrier"} {
			f := newFixture(t)
			f.store.bounds[testBucket] = bounds(5, 5)
			f.store.fail(failing, errDisk)
			err := f.RaiseBounds(testBucket, next)
			got, hasFailed := f.Bounds(testBucket), f.store.calls[failing] > 0
			if errors.Is(err, errDisk) != hasFailed || err == nil && got != next.Merge(bounds(5, 5)) {
				t.Errorf("raising to %+v while %q fails: got %+v and %v", next, failing, got, err)
			}
		}
	}
}

func TestSyncContextEndsWithFsyncOrContext(t *testing.T) {
	for _, want := range []error{nil, errDisk, context.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			f, result := newFixture(t), make(chan error, 1)
			f.store.delaysSync = true
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() { result <- f.SyncContext(ctx) }()
			synctest.Wait()
			if len(result) > 0 || f.store.forcedSyncs != 1 {
				t.Fatal("the call does not wait for a forced fsync")
			}
			if errors.Is(want, context.Canceled) {
				cancel()
			} else {
				f.store.syncAll(want)
			}
			if err := <-result; !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestGetReportsStoreError(t *testing.T) {
	f := newFixture(t)
	f.accept("s", 5, "old")
	key, hash := keyOf("s")
	for storeErr, want := range map[error]string{nil: "old", errDisk: ""} {
		f.store.fail("Get", storeErr)
		if _, value, err := f.Get(testBucket, hash, key, nil); string(value) != want || !errors.Is(err, storeErr) {
			t.Errorf("got %q and %v, want %q and %v", value, err, want, storeErr)
		}
	}
}

// A copy cannot restore a key that was purged or flushed, whether it arrives alone or in bulk.
func TestInstallRespectsBounds(t *testing.T) {
	purged := func(f *fixture) { f.must(f.RaiseMinBallot(testBucket, ballot(5))) }
	watermark := func(f *fixture) { f.must(f.SetWatermark(testBucket, kv.Watermark{Counter: 9, Seat: 1})) }
	for i, test := range []struct {
		prepare func(*fixture)
		key     string
		record  store.Record
		status  Status
		stored  string
	}{
		{purged, "s", strongRecord(4, ""), OK, "@0"},
		{purged, "s", strongRecord(5, ""), OK, "@0"},
		{purged, "s", strongRecord(6, ""), OK, "@6"},
		{purged, "s", strongRecord(4, "old"), Rejected, "@0"},
		{purged, "s", strongRecord(6, "new"), OK, "new@6"},
		{(*fixture).flush, "s", strongRecord(6, "new"), OK, "@0"},
		{func(f *fixture) { f.seed("s", encode(causalWrite(1, 9, "old"))) }, "s", strongRecord(6, "new"), OK, "new@6"},
		{purged, "e", encode(causalWrite(1, 4, "old")), OK, "old@4"},
		{watermark, "e", encode(causalWrite(1, 4, "old")), Rejected, "@0"},
		{func(f *fixture) { f.merge("e", causalWrite(1, 3, "")) }, "e", encode(causalWrite(1, 4, "old")), OK, "old@4"},
	} {
		for _, isPurging := range []bool{false, true} { // A running purge makes every record take the single path
			t.Run(fmt.Sprint(i, isPurging), func(t *testing.T) {
				f := newFixture(t)
				test.prepare(f)
				install := func() {
					entries := []store.Entry{entryOf(test.key, test.record)}
					n, singles, err := f.InstallAll(testBucket, f.route().Epoch, entries).Wait()
					if err != nil || n+len(singles) != 1 || n == 1 && (isPurging || test.status != OK) {
						t.Fatalf("installed %d records in bulk and %d individually: %v", n, len(singles), err)
					}
					if n == 0 && singles[0].Status != test.status {
						t.Errorf("got status %d and %v, want status %d", singles[0].Status, singles[0].Err, test.status)
					}
				}
				if isPurging {
					f.duringPurge(install)
				} else {
					install()
				}
				f.expectStored(test.key, test.stored)
				f.check()
			})
		}
	}
}

// duringPurge calls run when the store has removed a tombstone that is still in the tree.
func (f *fixture) duringPurge(run func()) {
	f.seed("purged", strongRecord(1, ""))
	f.store.after("Purge", run)
	f.purge("purged")
}

// Wait returns once the bulk write and the single installs are durable, and reports if they may be lost.
func TestInstallAllWaitsForFsync(t *testing.T) {
	for _, syncErr := range []error{nil, store.ErrFailed} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			var entries []store.Entry
			for i := range 9 {
				name := fmt.Sprint("s", i)
				entries = append(entries, entryOf(name, strongRecord(9, "new")))
				if i%3 == 0 {
					f.accept(name, 5, "old")
				}
			}
			f.Corrupt.markKey(testBucket, entries[1].Key, baseEpoch) // Its record has been removed since
			f.store.before("Write", func() {
				for _, e := range entries {
					if l := &f.locks[e.Hash%NumKeyLocks]; l.TryLock() {
						l.Unlock()
						t.Errorf("key %s is not locked during the bulk write", e.Key)
					}
				}
			})
			f.store.delaysSync = true
			install, ended := f.InstallAll(testBucket, baseEpoch, entries), make(chan bool, 1)
			go func() {
				n, singles, err := install.Wait()
				if len(singles) != 3 || !errors.Is(err, syncErr) || (n == 6) != (err == nil) {
					t.Errorf("installed %d records in bulk and %d individually: %v", n, len(singles), err)
				}
				ended <- true
			}()
			for range entries {
				synctest.Wait()
				if len(ended) > 0 || !f.store.syncNext(syncErr) {
					t.Fatal("the install does not wait for each of its writes")
				}
			}
			<-ended
			f.expectMarked()
			f.check()
		})
	}
}

// The sender of an installed record may not have swept since a flush.
func TestInstallAllSchedulesScanForFlushedRecord(t *testing.T) {
	f := newFixture(t)
	f.flush()
	f.restart() // An empty store needs no scan
	entries := []store.Entry{entryOf("e", encode(causalWrite(1, 5, "old")))}
	_, _, err := f.InstallAll(testBucket, f.route().Epoch, entries).Wait()
	if err != nil || f.pendingScans() != 1 {
		t.Errorf("%d buckets need a scan, want 1: %v", f.pendingScans(), err)
	}
}

// A flush resets the usage before the first record of its epoch is counted.
func TestInstallAllAfterFlushIsCounted(t *testing.T) {
	f := newFixture(t)
	f.flush()
	e := entryOf("s", strongRecord(5, "new"))
	e.Record.Epoch = f.route().Epoch
	f.InstallAll(testBucket, f.route().Epoch, []store.Entry{e})
	f.expectStored("s", "new@5")
	f.check()
}

func (f *fixture) pendingScans() int {
	s := sweep.Sweeper{Schedule: f.Sweeps, Now: func() int64 { return 0 }}
	return s.Backlog().Scans
}
