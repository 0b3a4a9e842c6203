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

	"unkai"
	"unkai/internal/store"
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
	for b := range unkai.Bucket(storetest.Buckets) {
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
	for seed := range testenv.ByTier(15, 90) {
		rng := rand.New(rand.NewPCG(uint64(seed), 11))
		mem := vfs.NewCrashableMem()
		cfg := testConfig(mem)
		cfg.Sync = SyncPolicy(seed % 3)
		e := mustOpen(t, cfg)
		l := newLedger()
		writeSome := func() {
			writeRandomKeys(t, e, l, rng, rng.IntN(100))
			b := unkai.Bucket(rng.IntN(storetest.Buckets))
			all, d := newRunEntries(l, b, 1000*rng.IntN(1000), 20)
			e.WriteNew(b, all, nil, &store.Write{Callback: d})
		}
		if cfg.Sync == SyncAlways && rng.IntN(3) == 0 { // Some records predate the index
			writeSome()
		}
		e.SetIndexer(byValue)
		for b := range unkai.Bucket(storetest.Buckets) {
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
	testenv.SkipIfShortUnlessRace(t)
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
