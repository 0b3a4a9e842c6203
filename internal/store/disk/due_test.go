package disk

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/test/testenv"
)

func listDue(t *testing.T, e *Engine, b kv.Bucket) (all []store.DueEntry) {
	t.Helper()
	for entry, err := range e.ScanDue(b, store.DueNow, store.MaxDue) {
		if err != nil {
			t.Fatal(err)
		}
		entry.Key = append([]byte(nil), entry.Key...)
		all = append(all, entry)
	}
	return all
}

// checkDueIndex checks that ScanDue yields exactly the records that are due.
func checkDueIndex(t *testing.T, e *Engine) {
	t.Helper()
	for i := range e.cfg.Buckets {
		b, got, want := kv.Bucket(i), map[string]int{}, map[string]int{}
		for _, entry := range listDue(t, e, b) {
			got[fmt.Sprint(entry)] = 1
		}
		for entry, err := range e.scanStored(b, allHashes, true) {
			check(t, err)
			if due := store.DueTime(&entry.Record); due != store.NeverDue {
				due = min(due, cmp.Or(entry.extension.IndexedDue, due))
				want[fmt.Sprint(store.DueEntry{Due: due, Hash: entry.Hash, Key: entry.Key})] = 1
			}
		}
		if !maps.Equal(got, want) {
			t.Fatalf("bucket %d: the due index has %d entries that differ from the %d due records", b, len(got), len(want))
		}
	}
}

func expiringRecord(expiry int64) store.Record {
	r := benchRecord(1<<16, []byte("value"))
	r.Item.Expiry = expiry
	return r
}

// withoutDuePages returns the configuration of a store that has a Pebble key for each index entry.
func withoutDuePages(cfg Config) Config {
	cfg.Now = func() int64 { return -recentHorizon.Milliseconds() } // Every entry lies beyond the horizon
	return cfg
}

// writeExpiring writes n keys that expire one after another to a bucket.
func writeExpiring(t *testing.T, e *Engine, b kv.Bucket, n int) {
	t.Helper()
	done := make(waiter, n)
	for i := range n {
		key := fmt.Sprint("key-", i)
		e.Write(&store.Write{Bucket: b, Hash: testHash(key), Key: []byte(key), Record: expiringRecord(int64(1000 + i)), Callback: done})
	}
	for range n {
		if err := done.wait(); err != nil {
			t.Fatal(err)
		}
	}
}

func backfillBuckets(t *testing.T, e *Engine, from, to int) {
	t.Helper()
	for b := from; b < to; b++ {
		if e.HasDueIndex(kv.Bucket(b)) {
			t.Fatalf("bucket %d has its index before the backfill", b)
		}
		if err := e.BackfillDue(kv.Bucket(b)); err != nil || !e.HasDueIndex(kv.Bucket(b)) {
			t.Fatalf("bucket %d has no index after the backfill: %v", b, err)
		}
	}
}

func TestDueIndexIsRebuiltAfterEarlierRelease(t *testing.T) {
	cfg := testConfig(vfs.NewMem())
	e := mustOpen(t, cfg)
	reopen := func() {
		mustClose(t, e)
		e = mustOpen(t, cfg)
	}
	writeExpiring(t, e, 1, 100)
	writeExpiring(t, e, 9, 100)
	if err := e.SetSweptEpoch(5); err != nil {
		t.Fatal(err)
	}
	if err := e.SetGeneration(1); err != nil {
		t.Fatal(err)
	}
	if reopen(); !e.HasDueIndex(15) || e.SweptEpoch() != 5 {
		t.Fatalf("a restart lost the index or the swept epoch %d", e.SweptEpoch())
	}
	// Release 0.2.0 advances the generation, and changes a record without its entry.
	key, r := []byte("key-0"), expiringRecord(7777)
	for _, kv := range [][2][]byte{
		{layout.GenerationKey, layout.EncodeNumbers(nil, layout.GenerationKey, 2)},
		{layout.AppendRecordKey(nil, 1, testHash("key-0"), key), store.AppendRecord(nil, key, &r)},
	} {
		if err := e.db.Set(kv[0], kv[1], pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
	if reopen(); e.SweptEpoch() != 0 {
		t.Errorf("got swept epoch %d, want 0", e.SweptEpoch())
	}
	checkBefore := listDue(t, e, 9) // The scan must not hide the entries that the backfill adds later
	backfillBuckets(t, e, 0, 4)
	if reopen(); !e.HasDueIndex(3) || len(checkBefore) > 0 || len(listDue(t, e, 9)) > 0 {
		t.Error("the backfill does not resume, or the old index was kept")
	}
	backfillBuckets(t, e, 4, e.cfg.Buckets)
	checkDueIndex(t, e)
	mustClose(t, e)
}

func TestRemoveStaleDueKeepsValidEntries(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	writeExpiring(t, e, 1, 40)
	for _, key := range []string{"key-0", "gone"} {
		if err := e.db.Set(appendDueKey(nil, 1, 500, testHash(key), []byte(key)), nil, pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
	entries := listDue(t, e, 1)
	if err := e.RemoveStaleDue(1, entries); err != nil || len(entries) != 42 {
		t.Fatalf("%d entries: %v", len(entries), err)
	}
	checkDueIndex(t, e)
}

// Pebble keeps deletion markers for a long time. Only one scan may step over each.
func TestScanDueStartsAfterDeletedEntries(t *testing.T) {
	e := mustOpen(t, withoutDuePages(testConfig(vfs.NewMem())))
	defer mustClose(t, e)
	writeExpiring(t, e, 1, 100)
	var purges []store.PurgeRequest
	for _, entry := range listDue(t, e, 1)[:90] {
		purges = append(purges, store.PurgeRequest{Hash: entry.Hash, Key: entry.Key, Ballot: 1 << 16})
	}
	syncs := e.Stats().Syncs
	if e.PurgeAll(1, purges); e.Stats().Syncs-syncs > 10 {
		t.Errorf("90 purges took %d fsyncs", e.Stats().Syncs-syncs)
	}
	checkDueIndex(t, e)
	if start, _ := e.commits.due.heads[1].beginSeek(store.MinExpiry); start != 1090 {
		t.Errorf("the next scan starts at %d, want 1090", start)
	}
}

func TestCorruptDueIndexFallsBackAndIsRebuilt(t *testing.T) {
	testenv.SkipIfShort(t)
	mem := vfs.NewMem()
	e := mustOpen(t, withoutDuePages(testConfig(mem)))
	const n = 1000
	writeExpiring(t, e, 1, n)
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	rebuilt := 0
	for at := 1 << 10; ; at += 3 << 10 {
		corruptFS := vfs.NewMem()
		if ok, err := vfs.Clone(mem, corruptFS, "store", "store", vfs.CloneSync); err != nil || !ok {
			t.Fatal(ok, err)
		}
		if !flipTableBitAt(t, corruptFS, at) {
			break
		}
		e, err := Open(testConfig(corruptFS))
		if err != nil {
			continue // The flip hit the store's metadata
		}
		if _, err := e.db.countBucket(1); err == nil { // The records are intact
			checkDueIndex(t, e)
			if !e.HasDueIndex(1) {
				rebuilt++
				backfillBuckets(t, e, 0, e.cfg.Buckets)
				if checkDueIndex(t, e); !e.HasDueIndex(1) {
					t.Errorf("byte %d: the index was reset again", at)
				}
			}
		}
		mustClose(t, e)
	}
	if rebuilt < 2 {
		t.Errorf("got %d rebuilds, want at least 2", rebuilt)
	}
}

// checkStaleDueRemoved checks that bucket 1 has all valid entries, and none of the stale ones among
// checked. Other stale entries are allowed, because a background compaction can expose one at any time.
func checkStaleDueRemoved(t *testing.T, e *Engine, checked []store.DueEntry) {
	t.Helper()
	extra := map[string]bool{}
	for _, entry := range listDue(t, e, 1) {
		extra[fmt.Sprint(entry)] = true
	}
	for entry, err := range store.SortByDue(e.Scan(1), store.DueNow, store.MaxDue) {
		if err != nil || !extra[fmt.Sprint(entry)] {
			t.Fatalf("the due index lacks %v (error: %v)", entry, err)
		}
		delete(extra, fmt.Sprint(entry))
	}
	for _, entry := range checked {
		if extra[fmt.Sprint(entry)] {
			t.Fatalf("the stale entry %v was not removed", entry)
		}
	}
}

// A backfill sets entries that exist already, which Pebble's SingleDelete does not support. That may
// leave stale entries, but it must never lose a valid one.
func TestPebbleSingleDeleteLosesNoLaterSet(t *testing.T) {
	e := mustOpen(t, withoutDuePages(testConfig(vfs.NewMem())))
	defer mustClose(t, e)
	rng, done := rand.New(rand.NewPCG(1, 2)), newWaiter()
	ballots, stale := map[string]kv.Ballot{}, 0
	for range 600 {
		var err error
		switch rng.IntN(10) {
		case 0, 1:
			err = e.BackfillDue(1)
		case 2:
			err = e.db.Flush()
		case 3:
			err = e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false)
		case 4:
			e.commits.due.heads[1].lowerTo(0) // As after a restart
			entries := listDue(t, e, 1)
			stale += len(entries) - len(ballots)
			err = e.RemoveStaleDue(1, entries)
			checkStaleDueRemoved(t, e, entries)
		default:
			key := fmt.Sprint("key-", rng.IntN(4))
			old := ballots[key]
			r := benchRecord(old+1<<16, []byte("value"))
			r.Item.Expiry, ballots[key] = 1000+rng.Int64N(3), r.Ballot
			e.Write(&store.Write{Bucket: 1, Hash: testHash(key), Key: []byte(key), ExpectedBallot: old, ExpectedPromise: old, Record: r, Callback: done})
			err = done.wait()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if stale == 0 {
		t.Error("no entry has reappeared, so the test did not cover that case")
	}
}

// The backfill of a bucket without due records adds nothing, so a full store must be able to complete it.
func TestFullStoreBackfillsOnlyBucketsWithoutEntries(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	writeExpiring(t, e, 1, 1)
	full := new(spaceMonitor)
	full.full.Store(true)
	x := &dueIndex{storage: e.dueIndex.storage, commits: e.commits, scanStored: e.dueIndex.scanStored, now: e.now}
	x.space = full
	for b, want := range []error{nil, store.ErrFull} {
		if err := x.BackfillDue(kv.Bucket(b)); !errors.Is(err, want) {
			t.Errorf("bucket %d: got %v, want %v", b, err, want)
		}
	}
}
