package replica

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// A replica agrees to a purge if it has the tombstone or acts as if it had purged it. It announces only those purges.
func TestCheckPurge(t *testing.T) {
	const stale, later = sweep.BlockedByStaleReplica, sweep.BlockedByLaterRecord
	seed := func(rec store.Record) func(*fixture) { return func(f *fixture) { f.seed("s", rec) } }
	purged := func(f *fixture) { f.must(f.RaiseMinBallot(testBucket, ballot(5))) }
	laterEpoch := store.Record{Promise: ballot(1), Epoch: baseEpoch + 1}
	for name, test := range map[string]struct {
		prepare func(*fixture)
		want    sweep.BlockReason
	}{
		"tombstone":              {seed(strongRecord(5, "")), sweep.NotBlocked},
		"purged":                 {purged, sweep.NotBlocked},
		"no record":              {seed(store.Record{}), stale},
		"older item":             {seed(strongRecord(4, "old")), stale},
		"later item":             {seed(strongRecord(6, "new")), later},
		"promise of later epoch": {seed(laterEpoch), stale},
		"corrupt": {func(f *fixture) {
			purged(f)
			f.put("s", strongRecord(4, "old")).damage = corruptRecord
		}, stale},
		"store error": {func(f *fixture) {
			purged(f)
			f.store.fail("Head", errDisk)
		}, stale},
	} {
		f := newFixture(t)
		test.prepare(f)
		g, announced := sweep.Tombstone{Ballot: ballot(5), Epoch: baseEpoch}, 0
		g.Key, g.Hash = keyOf("s")
		f.WatchPurges(func(uint64) { announced++ })
		got := f.CheckPurge(testBucket, &g)
		isMarked := f.Corrupt.Count() > 0
		if got != test.want || (announced == 1) != (got == sweep.NotBlocked) || isMarked != (name == "corrupt") {
			t.Errorf("%s: got reason %d and %d announcements; marked: %t", name, got, announced, isMarked)
		}
	}
}

// An accept of an older value can pass the minimum ballot just before that rises. The check must see its record.
func TestCheckPurgeWaitsForRunningAccept(t *testing.T) {
	f := newFixture(t)
	g := sweep.Tombstone{Ballot: ballot(5), Epoch: baseEpoch}
	g.Key, g.Hash = keyOf("s")
	var checking sync.WaitGroup
	f.store.before("Write", func() {
		f.must(f.RaiseMinBallot(testBucket, ballot(5)))
		startAndYield(&checking, func() {
			if f.CheckPurge(testBucket, &g) == sweep.NotBlocked {
				t.Error("the replica agreed to the purge")
			}
		})
	})
	f.accept("s", 4, "old")
	checking.Wait()
}

// PurgeConfirmed removes only the confirmed tombstone, unless that would use up the ballots of new keys.
func TestPurgeConfirmed(t *testing.T) {
	promised := func(counter uint64) store.Record {
		rec := strongRecord(5, "")
		rec.Promise = ballot(counter)
		return rec
	}
	for name, test := range map[string]struct {
		stored   store.Record
		purgeErr error
		isPurged bool
	}{
		"tombstone":        {strongRecord(5, ""), nil, true},
		"highest promise":  {promised(sweep.MaxPurgedCounter), nil, true},
		"promise too high": {promised(sweep.MaxPurgedCounter + 1), nil, false},
		"other tombstone":  {strongRecord(6, ""), errDisk, false},
		"item":             {strongRecord(5, "old"), errDisk, false},
		"always writable":  {encode(causalWrite(1, 5, "")), errDisk, false},
		"store error":      {strongRecord(5, ""), errDisk, false},
	} {
		f := newFixture(t)
		f.seed("s", test.stored)
		f.store.fail("Purge", test.purgeErr)
		g := sweep.Tombstone{Ballot: ballot(5)}
		g.Key, g.Hash = keyOf("s")
		err := f.PurgeConfirmed(testBucket, []sweep.Tombstone{g})
		if isPurged := len(f.store.records) == 0; isPurged != test.isPurged || (err != nil) != (name == "store error") {
			t.Errorf("%s: got %v; purged: %t", name, err, isPurged)
		}
		f.check()
	}
}

// A changed record is skipped without an error. An error does not keep the other records from being purged.
func TestPurgeRecordsAccountsForEachRecord(t *testing.T) {
	for _, purgeErr := range []error{nil, store.ErrConflict, errDisk} {
		f := newFixture(t)
		f.accept("s", 5, "")
		f.merge("e", concurrentWrites(2, 5, ""))
		f.store.fail("Purge", purgeErr)
		f.must(f.RaiseMinBallot(testBucket, ballot(3)))
		f.store.after("Purge", func() {
			if got := f.DurableMinBallot(testBucket); got > ballot(3) {
				t.Errorf("the minimum ballot %v counts as durable during its purge", got)
			}
		})
		n, started, err := f.PurgeRecords(testBucket, slices.Concat(f.tombstoneOf("s"), f.tombstoneOf("e")))
		want, isError := 2-len(f.store.records), errors.Is(purgeErr, errDisk)
		if n != want || n == 0 || !started || f.Stats().Purged != int64(n) || (err != nil) != isError {
			t.Errorf("the store returns %v: purged %d of %d records: %v", purgeErr, n, want, err)
		}
		f.check()
	}
}

// TrimRecord removes obsolete versions, but leaves the removal of a whole record to the sweeper.
func TestTrimRecord(t *testing.T) {
	mixed := causal.Merge(causalWrite(1, 5, ""), causalWrite(2, 9, "new"))
	for name, test := range map[string]struct {
		stored           causal.Record
		prepare          func(*fixture)
		want             bool
		versions, writes int
	}{
		"obsolete version": {mixed, func(*fixture) {}, true, 1, 1},
		"slow fsync":       {mixed, func(f *fixture) { f.store.delaysSync = true }, true, 1, 1},
		"store error":      {mixed, func(f *fixture) { f.store.fail("Write", errDisk) }, false, 2, 1},
		"no member":        {mixed, func(f *fixture) { f.setReplicas(2) }, true, 2, 0},
		"nothing obsolete": {causalWrite(1, 5, "old"), func(*fixture) {}, true, 1, 0},
		"all obsolete":     {causalWrite(1, 5, ""), func(*fixture) {}, true, 1, 0},
	} {
		f := newFixture(t)
		f.seed("e", encode(test.stored))
		f.must(f.SetWatermark(testBucket, kv.Watermark{Counter: 6, Seat: 2}))
		test.prepare(f)
		key, hash := keyOf("e")
		got := f.TrimRecord(testBucket, hash, key, causal.Flush{})
		f.store.syncAll(nil)
		stored, err := store.DecodeCausal(&f.record("e").Record)
		writes := f.store.calls["Write"]
		if got != test.want || err != nil || len(stored.Versions) != test.versions || writes != test.writes {
			t.Errorf("%s: got %t, %d writes and %+v: %v", name, got, writes, stored, err)
		}
		f.check()
	}
}
