package disk

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// byValue indexes a record by the prefix of its value.
var byValue = &store.Indexer{
	Extract: func(dst []store.Term, x store.Entry) []store.Term {
		if len(x.Record.Item.Value) == 0 {
			return dst
		}
		t := store.Term{Index: 1}
		copy(t.Value[:], x.Record.Item.Value)
		return append(dst, t)
	},
	OnOutdated: func(uint64, []byte) {},
}

// storedEntries returns the index's candidates, keyed by entry.
func storedEntries(t *testing.T, e *Engine) map[store.TermEntry]store.Candidate {
	t.Helper()
	first, last := store.TermBounds(1)
	all := map[store.TermEntry]store.Candidate{}
	for c, err := range e.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			t.Fatal(err)
		}
		all[c.Term.Entry(c.Hash)] = c
	}
	return all
}

// expectedEntries returns the index entries that the store's records require.
func expectedEntries(t *testing.T, e *Engine) map[store.TermEntry]bool {
	t.Helper()
	all := map[store.TermEntry]bool{}
	for b := range kv.Bucket(storetest.Buckets) {
		for x, err := range e.Scan(b) {
			if err != nil {
				t.Fatal(err)
			}
			for _, term := range byValue.Extract(nil, x) {
				all[term.Entry(x.Hash)] = true
			}
		}
	}
	return all
}

// removeStaleEntries removes the index entries that no record needs.
func removeStaleEntries(t *testing.T, e *Engine) {
	t.Helper()
	all := storedEntries(t, e)
	for x := range expectedEntries(t, e) {
		delete(all, x)
	}
	var stale []store.Candidate
	for _, c := range all {
		stale = append(stale, c)
	}
	if _, err := e.RemoveTerms(stale); err != nil {
		t.Fatal(err)
	}
}

// Every record that survives a power failure has its index entries.
func TestPowerCutWithTerms(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	for seed := range testenv.BySize(15, 45, 90) {
		rng := rand.New(rand.NewPCG(uint64(seed), 11))
		mem := vfs.NewCrashableMem()
		cfg := testConfig(mem)
		cfg.Sync = SyncPolicy(seed % 3)
		e := mustOpen(t, cfg)
		l := newLedger()
		writeSome := func() {
			writeRandomKeys(t, e, l, rng, rng.IntN(100))
			b := kv.Bucket(rng.IntN(storetest.Buckets))
			all, d := newRunEntries(l, b, 1000*rng.IntN(1000), 20)
			e.WriteNew(b, all, nil, &store.Write{Callback: d})
		}
		if cfg.Sync == SyncAlways && rng.IntN(3) == 0 { // Some records predate the index
			writeSome()
		}
		e.SetIndexer(byValue)
		for b := range kv.Bucket(storetest.Buckets) {
			if err := e.BackfillTerms(b, store.HashRange{Last: math.MaxUint64}); err != nil {
				t.Fatal(err)
			}
		}
		writeSome()
		cut := make(chan *vfs.MemFS)
		percent, crashRNG := rng.IntN(101), rand.New(rand.NewPCG(uint64(seed), 12))
		go func() { cut <- mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: crashRNG}) }()
		removeStaleEntries(t, e)
		writeSome()
		crashed := <-cut
		mustBarrier(t, e)
		mustClose(t, e)
		cfg.FS = crashed
		e = mustOpen(t, cfg)
		stored := storedEntries(t, e)
		for x := range expectedEntries(t, e) {
			if _, ok := stored[x]; !ok {
				t.Errorf("seed %d: the index entry for %q is missing", seed, bytes.TrimRight(x[4:28], "\x00"))
			}
		}
		mustClose(t, e)
	}
}

// Corrupt index entries cause an error, never a silently shorter result. Dropping and rebuilding
// the index repairs it if the records are readable.
func TestCorruptIndexIsDetectedAndRebuilt(t *testing.T) {
	testenv.SkipIfShort(t)
	mem := vfs.NewMem()
	e := mustOpen(t, testConfig(mem))
	e.SetIndexer(byValue)
	const n = 2000
	d := make(waiter, n)
	for i := range n {
		key := fmt.Appendf(nil, "key-%d", i)
		h := testHash(string(key))
		e.Write(&store.Write{Bucket: 3, Hash: h, Key: key, Record: benchRecord(1<<16, incompressibleBytes(100 + i)[i:]), Callback: d})
	}
	for range n {
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	names, err := mem.List("store")
	if err != nil {
		t.Fatal(err)
	}
	detected := 0
	for round := 0; round < 40; round += int(faultStride(3)) {
		corruptFS := vfs.NewMem()
		if ok, err := vfs.Clone(mem, corruptFS, "store", "store", vfs.CloneSync); err != nil || !ok {
			t.Fatal(ok, err)
		}
		for _, name := range names {
			if !strings.HasSuffix(name, ".sst") {
				continue
			}
			data, err := corruptFS.UnsafeGetFileDataBuffer("store/" + name)
			if err != nil {
				t.Fatal(err)
			}
			if len(data) > 4<<10 { // Smaller SSTables hold only metadata
				data[len(data)/2+len(data)*4/10*round/40] ^= 1 << (round % 8) // Index entries follow the records
			}
		}
		e := mustOpen(t, testConfig(corruptFS))
		found, scanErr := countCandidates(e)
		switch {
		case scanErr == nil && found != n:
			t.Errorf("round %d: found %d of %d candidates without an error", round, found, n)
		case scanErr != nil && !errors.Is(scanErr, store.ErrCorrupt):
			t.Error(scanErr)
		case scanErr != nil:
			detected++
			e.SetIndexer(nil)
			if err := e.DropIndex(1); err != nil {
				t.Fatal(err)
			}
			if found, err := countCandidates(e); found > 0 || err != nil {
				t.Errorf("round %d: found %d candidates after the drop, %v", round, found, err)
			}
			e.SetIndexer(byValue)
			if err := e.BackfillTerms(3, store.HashRange{Last: math.MaxUint64}); err != nil {
				if !errors.Is(err, store.ErrCorrupt) {
					t.Fatal(err)
				}
				break
			}
			if found, err := countCandidates(e); found != n || err != nil {
				t.Errorf("round %d: found %d candidates after the rebuild, %v", round, found, err)
			}
			if err := e.db.Compact(t.Context(), []byte{0}, []byte{255}, false); err != nil {
				t.Errorf("compaction after the rebuild: %v", err)
			}
		}
		mustClose(t, e)
	}
	if detected < 3 {
		t.Errorf("detected corruption %d times, want at least 3", detected)
	}
}

func countCandidates(e *Engine) (n int, err error) {
	first, last := store.TermBounds(1)
	for _, err := range e.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// A backfill that has read records with a replaced indexer must start again with the new one.
func TestBackfillRestartsWithNewIndexer(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	writeExpiring(t, e, 1, 3)
	replaced := *byValue
	replaced.Extract = func(dst []store.Term, _ store.Entry) []store.Term {
		e.indexer.Store(byValue)
		return append(dst, store.Term{Index: 2})
	}
	e.SetIndexer(&replaced)
	check(t, e.BackfillTerms(1, store.HashRange{Last: math.MaxUint64}))
	if found, err := countCandidates(e); found != 3 || err != nil {
		t.Errorf("found %d of 3 candidates: %v", found, err)
	}
}

// A key is reported if its old record may have index entries that the new one lacks.
func TestOutdatedKeysAreReported(t *testing.T) {
	withValue := func(counter uint64, first byte, length int) store.Record {
		return benchRecord(kv.MakeBallot(counter, 1), bytes.Repeat([]byte{first}, length))
	}
	withSiblings := tombstoneAt(1)
	withSiblings.CausalMeta = []byte("siblings")
	s, isOutdated, extracted := openSmallStore(t, func(cfg *Config) { cfg.CacheBytes = 8 << 20 }), false, 0
	s.SetIndexer(&store.Indexer{
		Extract:    byValue.Extract,
		ExtractNew: func(dst []store.Term, x store.Entry) []store.Term { extracted++; return byValue.Extract(dst, x) },
		OnOutdated: func(uint64, []byte) { isOutdated = true },
	})
	for key, c := range map[string]struct {
		old, next       store.Record
		isEvicted, want bool
	}{
		"a tombstone":           {tombstoneAt(1), withValue(2, 'a', 30), false, false},
		"siblings":              {withSiblings, tombstoneAt(2), false, true},
		"a delete":              {withValue(1, 'a', 30), tombstoneAt(2), false, true},
		"another term":          {withValue(1, 'a', 30), withValue(2, 'b', 30), false, true},
		"the same term":         {withValue(1, 'a', store.MaxTermDiffLen), withValue(2, 'a', 30), false, false},
		"too large to compare":  {withValue(1, 'a', store.MaxTermDiffLen+1), withValue(2, 'a', 30), false, true},
		"not cached to compare": {withValue(1, 'a', 30), withValue(2, 'a', 30), true, true},
	} {
		if s.put(key, c.old); c.isEvicted {
			s.evict(key)
		}
		isOutdated = false
		if err := s.write(newWrite(key, c.old, c.next)); err != nil || isOutdated != c.want {
			t.Errorf("%s: the key is reported: %t, %v", key, isOutdated, err)
		}
	}

	// A touch and a purge store no new value.
	s.put("k", itemAt(1, 10))
	before, touch := extracted, newWrite("k", itemAt(1, 10), itemAt(2, 0))
	touch.KeepValue = true
	check(t, errors.Join(s.write(touch), storetest.Purge(s, 1, touch.Hash, touch.Key, touch.Record.Ballot)))
	if extracted != before {
		t.Errorf("%d values were counted as new", extracted-before)
	}

	// The terms of a record in an unreadable block are unknown.
	isOutdated = false
	check(t, setRawKey(s.Engine, recordKeyOf("unreadable"), nil))
	restore := newWrite("unreadable", store.Record{}, itemAt(1, 10))
	restore.ReplaceCorrupt = true
	if err := s.write(restore); err != nil || !isOutdated {
		t.Errorf("a restored key is reported: %t, %v", isOutdated, err)
	}
}

// A backfill writes all entries in batches, keeps a cleanup from removing them, and needs space only if it has some.
func TestBackfillTermsInBatches(t *testing.T) {
	s := openSmallStore(t, func(cfg *Config) { cfg.MemTableBytes = 4 << 20 })
	s.put("a", itemAt(1, 1))
	s.put("b", itemAt(1, 1))
	s.SetIndexer(&store.Indexer{Extract: func(dst []store.Term, x store.Entry) []store.Term {
		for i := range termBatchSize {
			dst = append(dst, store.Term{Index: 1, Value: [24]byte{byte(i), byte(i >> 8)}})
		}
		return dst
	}})
	s.space.full.Store(true)
	for b, want := range []error{nil, store.ErrFull} {
		if err := s.BackfillTerms(kv.Bucket(b), allHashes[0]); !errors.Is(err, want) {
			t.Errorf("bucket %d of a full store: got %v, want %v", b, err, want)
		}
	}
	s.space.full.Store(false)
	check(t, s.BackfillTerms(1, allHashes[0]))
	skipped, err := s.RemoveTerms([]store.Candidate{{Term: store.Term{Index: 1}, Hash: testHash("a")}})
	if found, scanErr := countCandidates(s.Engine); found != 2*termBatchSize || len(skipped) != 1 {
		t.Errorf("found %d candidates, and the cleanup skipped %d: %v", found, len(skipped), errors.Join(err, scanErr))
	}
}

func TestMalformedIndexEntryIsCorrupt(t *testing.T) {
	s := openSmallStore(t)
	entry := (&store.Term{Index: 1}).Entry(1)
	check(t, setRawKey(s.Engine, append(layout.AppendTermKey(nil, &entry), 0), nil))
	if found, err := countCandidates(s.Engine); found != 0 || !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("found %d candidates: %v", found, err)
	}
}
