package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/rediskey"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// scanResult collects the names that a scan yields. The name of a corrupt record ends in "!".
type scanResult struct {
	names []string
	limit int // Stops the scan at this many records, unless it is 0
}

func (r *scanResult) add(e *store.Entry, corrupt bool) bool {
	r.names = append(r.names, nameOf(e.Key)+map[bool]string{true: "!"}[corrupt])
	slices.Sort(r.names)
	return len(r.names) != r.limit
}

func (r *scanResult) addIntact(e *store.Entry) bool { return r.add(e, false) }

func needsEveryValue(*store.HeadEntry) bool { return true }

// A scan yields the accepted records, applies its policy to a corrupt one, and fails after any other error.
func TestScanAppliesPolicyToCorruptRecords(t *testing.T) {
	for mode, opts := range map[string]ScanOptions{
		"bucket": {}, "ranges": {Ranges: allHashes}, "heads": {Ranges: allHashes, NeedsValue: needsEveryValue},
	} {
		for _, opts.OnCorrupt = range []CorruptPolicy{FailOnCorrupt, SkipCorrupt, YieldCorrupt} {
			for _, damage := range []damage{intact, corruptValue, corruptRecord, garbledKey, missingKey} {
				t.Run(fmt.Sprint(mode, opts.OnCorrupt, damage), func(t *testing.T) { testScan(t, opts, damage) })
			}
		}
	}
}

func testScan(t *testing.T, opts ScanOptions, damage damage) {
	f := newFixture(t)
	for kind, rec := range storedKinds() {
		f.seed(kind, rec)
	}
	f.record("item").damage = damage
	hasKey, policy := damage < garbledKey, opts.OnCorrupt
	want, wantErr := []string{"leftover", "tombstone"}, error(nil)
	switch {
	case damage == intact:
		want = slices.Insert(want, 0, "item")
	case policy == YieldCorrupt && hasKey:
		want = slices.Insert(want, 0, "item!")
	case policy != SkipCorrupt:
		wantErr = store.ErrCorrupt
	}
	var got scanResult
	err := f.Scan(testBucket, opts, got.add)
	if !errors.Is(err, wantErr) || err == nil && !slices.Equal(got.names, want) {
		t.Fatalf("got %q and %v, want %q and %v", got.names, err, want, wantErr)
	}
	f.store.stats.Corrupt = 1
	marksKey, marksBucket := damage != intact && hasKey && policy != SkipCorrupt, !hasKey && policy == YieldCorrupt
	isMarked, isReported := f.Corrupt.Count() > 0, len(f.CorruptBuckets()) > 0
	needsRebuild := f.Trees.NeedsRebuild(testBucket)
	if isMarked != marksKey || isReported != (marksKey || marksBucket) || needsRebuild != marksBucket {
		t.Errorf("key marked: %t, bucket reported: %t, tree %+v", isMarked, isReported, f.Trees.TreeInfo(testBucket))
	}
	if wantErr != nil {
		return
	}
	if n := f.ScannedRecords()["rebuild"]; n != 4 {
		t.Errorf("counted %d scanned records, want 4", n)
	}
	for limit := range want {
		got = scanResult{limit: limit + 1}
		if err := f.Scan(testBucket, opts, got.add); err != nil || len(got.names) != got.limit {
			t.Errorf("stopped after %d records: got %q and %v", got.limit, got.names, err)
		}
	}
	f.store.fail("end of Scan", errDisk)
	if err := f.Scan(testBucket, opts, new(scanResult).add); !errors.Is(err, errDisk) {
		t.Errorf("got %v, want the store's error", err)
	}
}

// The store yields a corrupt record in any range, but the scan only in those that include its hash.
func TestScanYieldsCorruptRecordOnlyInItsRange(t *testing.T) {
	f := newFixture(t)
	f.seedCorrupt("s")
	hash := f.record("s").Hash
	for r, want := range map[store.HashRange]int{
		{First: hash, Last: hash}: 1, {First: hash + 1, Last: hash + 1}: 0, {First: hash - 1, Last: hash - 1}: 0,
	} {
		var got scanResult
		f.must(f.Scan(testBucket, ScanOptions{Ranges: []store.HashRange{r}, OnCorrupt: YieldCorrupt}, got.add))
		if len(got.names) != want {
			t.Errorf("hash %d in the range %v: got %q", hash, r, got.names)
		}
	}
}

// A scan yields each record once with the value that it needs, wherever it switches from lookups to whole records.
func TestScanWithSelectedValuesYieldsEachRecordOnce(t *testing.T) {
	const records = 24
	for _, keysPerHash := range []int{1, 4} {
		for corrupt := range records + 1 {
			f := newFixture(t)
			var want []string
			for i := range records {
				r := f.put(fmt.Sprintf("s%02d", i), strongRecord(5, "old"))
				r.Hash = uint64(1 + i/keysPerHash)
				want = append(want, string(r.Key)+"=old")
				if i == corrupt {
					r.damage, want[i] = corruptRecord, string(r.Key)+"="
				}
			}
			var got []string
			for e, err := range scanSelected(f.store, testBucket, allHashes, needsEveryValue) {
				if (err != nil) != (len(e.Record.Item.Value) == 0) {
					t.Errorf("key %s: got %+v and %v", e.Key, e.Record, err)
				}
				got = append(got, fmt.Sprintf("%s=%s", e.Key, e.Record.Item.Value))
			}
			slices.Sort(got)
			if corrupt < records { // The store may yield a corrupt record for any range
				isRepeated := func(a, b string) bool { return a == want[corrupt] && b == want[corrupt] }
				got = slices.CompactFunc(got, isRepeated)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%d keys per hash: got %q, want %q", keysPerHash, got, want)
			}
		}
	}
}

// The sweeper gets all of an always-writable record, unless that was purged since the scan started.
func TestScanForSweep(t *testing.T) {
	f := newFixture(t)
	f.seed("e1", encode(causalWrite(1, 5, "")))
	f.seed("e2", encode(causalWrite(1, 5, "")))
	f.seed("s1", promiseRecord(5))
	f.seed("s2", strongRecord(5, "old"))
	f.record("s2").damage = corruptValue // Is not read
	f.store.after("Scan", func() { f.purge("e2") })
	got := map[string]bool{}
	for e, err := range f.ScanForSweep(testBucket) {
		f.must(err)
		got[nameOf(e.Key)] = len(e.Record.CausalMeta) > 0
	}
	if want := map[string]bool{"e1": true, "s1": false, "s2": false}; !maps.Equal(got, want) {
		t.Errorf("got causal metadata for %v, want %v", got, want)
	}
}

func TestScanSubtreesYieldsRecordsOfItsNodes(t *testing.T) {
	f := newFixture(t)
	f.seedCorrupt("corrupt")
	nodes := map[uint32]struct{}{0: {}, 3: {}}
	var got, want scanResult
	for i := range 20 {
		e := &f.put(fmt.Sprint("s", i), strongRecord(5, "old")).Entry
		if _, ok := nodes[merkle.NodeIndex(e.Hash, 4, 2)]; ok {
			want.addIntact(e)
		}
	}
	f.store.fail("end of Scan", errDisk)
	err := f.ScanSubtrees(testBucket, 2, nodes, got.addIntact)
	if !errors.Is(err, errDisk) || !slices.Equal(got.names, want.names) {
		t.Errorf("got %q and %v, want %q and the store's error", got.names, err, want.names)
	}
}

// Only a complete scan raises the minimum ballot, and only to the promises that a purge would raise it to.
func TestScanBucketCoversFlushedRecords(t *testing.T) {
	for name, test := range map[string]struct {
		flushed store.Record
		limit   int
		failing string
		want    kv.Ballot
	}{
		"item":            {strongRecord(5, "old"), 0, "", ballot(5)},
		"highest ballot":  {strongRecord(sweep.MaxPurgedCounter, "old"), 0, "", ballot(sweep.MaxPurgedCounter)},
		"ballot too high": {strongRecord(sweep.MaxPurgedCounter+1, "old"), 0, "", 0},
		"always writable": {encode(causalWrite(1, 5, "old")), 0, "", 0},
		"stopped":         {strongRecord(5, "old"), 1, "", 0},
		"scan error":      {strongRecord(5, "old"), 0, "end of Scan", 0},
		"write error":     {strongRecord(5, "old"), 0, "RaiseMinBallot", 0},
	} {
		f := newFixture(t)
		f.put("flushed", test.flushed).Hash = 0 // The scan starts with it
		f.flush()
		f.accept("s", 9, "new")
		f.store.fail(test.failing, errDisk)
		got := scanResult{limit: test.limit}
		err := f.ScanBucket(testBucket, got.addIntact)
		minBallot := f.MinBallot(testBucket)
		if !slices.Equal(got.names, []string{"s"}) || (err != nil) != (test.failing != "") || minBallot != test.want {
			t.Errorf("%s: got %q, %v and the minimum ballot %v", name, got.names, err, minBallot)
		}
	}
}

var bucketHashes = store.HashRange{First: testSpace.FirstHash(testBucket), Last: testSpace.LastHash(testBucket)}

// listDatabase returns the names of a Redis database's records that a scan of the bucket yields.
func (f *fixture) listDatabase(db int) []string {
	var got scanResult
	f.must(f.ScanDatabases(testBucket, bucketHashes, 1<<db, func(e *store.Entry, corrupt bool) bool {
		return rediskey.DatabaseOf(e.Key) != 1<<db || got.add(e, corrupt)
	}))
	return got.names
}

// A bucket never forgets a database of which it has a key, whatever happens during a scan. It remembers the others.
func TestScanDatabasesMissesNoKey(t *testing.T) {
	name := rediskey.Prefix(1) + "key"
	_, hash := keyOf(name)
	lower, higher := bucketHashes, bucketHashes
	lower.Last, higher.First = hash-1, hash+1
	write := func(f *fixture) { f.accept(name, 5, "old") }
	survey := func(f *fixture, hashes store.HashRange, limit int) {
		_ = f.ScanDatabases(testBucket, hashes, rediskey.AllDatabases, (&scanResult{limit: limit}).add)
	}
	for scenario, run := range map[string]func(*fixture){
		"write after a scan": func(f *fixture) { survey(f, bucketHashes, 0); write(f) },
		"write during a scan": func(f *fixture) {
			f.store.after("Scan", func() { write(f) })
			survey(f, bucketHashes, 0)
		},
		"write before a second scan": func(f *fixture) {
			f.store.after("Scan", func() { write(f); survey(f, bucketHashes, 0) })
			survey(f, bucketHashes, 0)
		},
		"write after a second scan": func(f *fixture) {
			f.store.after("Scan", func() { survey(f, bucketHashes, 0); write(f) })
			survey(f, bucketHashes, 0)
		},
		"scan of lower hashes":  func(f *fixture) { write(f); survey(f, lower, 0) },
		"scan of higher hashes": func(f *fixture) { write(f); survey(f, higher, 0) },
		"stopped scan":          func(f *fixture) { write(f); survey(f, bucketHashes, 1) },
		"failed scan": func(f *fixture) {
			write(f)
			f.store.fail("Scan", errDisk)
			if err := f.ScanDatabases(testBucket, bucketHashes, 2, new(scanResult).add); !errors.Is(err, errDisk) {
				f.t.Errorf("got %v, want the store's error", err)
			}
		},
		"scan during a bulk install": func(f *fixture) {
			survey(f, bucketHashes, 0)
			f.store.after("Write", func() {
				if len(f.listDatabase(1)) != 1 {
					f.t.Error("the scan misses the installed key")
				}
			})
			f.InstallAll(testBucket, baseEpoch, []store.Entry{entryOf(name, strongRecord(5, "old"))})
		},
		"restored record": func(f *fixture) {
			survey(f, bucketHashes, 0)
			f.put(name, strongRecord(4, "lost")).damage = corruptRecord
			f.checkRecord(name)
			f.setReplicas(1)
			write(f)
		},
	} {
		t.Run(scenario, func(t *testing.T) {
			f := newFixture(t)
			f.put("first", strongRecord(5, "old")).Hash = bucketHashes.First
			f.restart()
			run(f)
			for range 2 {
				if got := f.listDatabase(1); !slices.Equal(got, []string{name}) {
					t.Fatalf("got %q", got)
				}
			}
			scans := f.store.calls["Scan"]
			if f.listDatabase(2); f.store.calls["Scan"] > scans {
				t.Error("the bucket was scanned for a database that it lacks")
			}
		})
	}
}

// After a flush, only the epoch of a readable strong record shows that it is invisible.
func TestScanDatabasesSkipsFlushedStrongRecords(t *testing.T) {
	f := newFixture(t)
	f.accept("flushed", 5, "old")
	f.merge("e", causalWrite(1, 5, "old"))
	f.seedCorrupt("corrupt")
	f.flush()
	f.accept("s", 5, "new")
	got, want := f.listDatabase(0), []string{"corrupt!", "e", "s"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
