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
)

// byValue has a record be found by the beginning of its value.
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

// termsOf are the candidates of the index, by what they say.
func termsOf(t *testing.T, e *Engine) map[store.TermEntry]store.Candidate {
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

// holds is what the records of a store are to be found by.
func holds(t *testing.T, e *Engine) map[store.TermEntry]bool {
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

// tidy removes the terms that no record has, as the contract has it.
func tidy(t *testing.T, e *Engine) {
	t.Helper()
	all := termsOf(t, e)
	for x := range holds(t, e) {
		delete(all, x)
	}
	var gone []store.Candidate
	for _, c := range all {
		gone = append(gone, c)
	}
	if _, err := e.RemoveTerms(gone); err != nil {
		t.Fatal(err)
	}
}

// TestPowerCutWithTerms: whatever records a power cut leaves, each is found by what it holds.
func TestPowerCutWithTerms(t *testing.T) {
	for seed := range rounds(90, 15) {
		rng := rand.New(rand.NewPCG(uint64(seed), 11))
		mem := vfs.NewCrashableMem()
		cfg := small(mem)
		cfg.Sync = SyncPolicy(seed % 3)
		e := mustOpen(t, cfg)
		if rng.IntN(2) == 0 {
			eager(e)
		}
		l := newLedger()
		some := func() {
			scribble(t, e, l, rng, rng.IntN(100))
			b := unkai.Bucket(rng.IntN(storetest.Buckets))
			all, d := brought(l, b, 1000*rng.IntN(1000), 20)
			e.WriteNew(b, all, nil, &store.Write{Callback: d})
		}
		if cfg.Sync == SyncAlways && rng.IntN(3) == 0 { // the index is made later
			some()
		}
		e.SetIndexer(byValue)
		for b := range unkai.Bucket(storetest.Buckets) {
			if err := e.BackfillTerms(b, store.HashRange{Last: math.MaxUint64}); err != nil {
				t.Fatal(err)
			}
		}
		some()
		cut := make(chan *vfs.MemFS)
		percent, at := rng.IntN(101), rand.New(rand.NewPCG(uint64(seed), 12))
		go func() { cut <- mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: at}) }()
		tidy(t, e)
		some()
		crashed := <-cut
		barrier(t, e)
		mustClose(t, e)
		cfg.FS = crashed
		e = mustOpen(t, cfg)
		has := termsOf(t, e)
		for x := range holds(t, e) {
			if _, ok := has[x]; !ok {
				t.Errorf("seed %d: nothing is found by %q", seed, bytes.TrimRight(x[4:28], "\x00"))
			}
		}
		mustClose(t, e)
	}
}

// TestDamagedTerms: where bits of a table are flipped, nobody is told that less is found. To drop
// the index, and to make it again, is all that it takes, if the records can be read.
func TestDamagedTerms(t *testing.T) {
	mem := vfs.NewMem()
	e := mustOpen(t, small(mem))
	e.SetIndexer(byValue)
	const n = 2000
	d := make(waiter, n)
	for i := range n {
		key := fmt.Appendf(nil, "key-%d", i)
		h := testHash(string(key))
		e.Write(&store.Write{Bucket: 3, Hash: h, Key: key, Record: benchRecord(1<<16, noise(100 + i)[i:]), Callback: d})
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
	told := 0
	for round := 0; round < 40; round += int(stride(3)) {
		hurt := vfs.NewMem()
		if ok, err := vfs.Clone(mem, hurt, "store", "store", vfs.CloneSync); err != nil || !ok {
			t.Fatal(ok, err)
		}
		for _, name := range names {
			if !strings.HasSuffix(name, ".sst") {
				continue
			}
			data, err := hurt.UnsafeGetFileDataBuffer("store/" + name)
			if err != nil {
				t.Fatal(err)
			}
			if len(data) > 4<<10 { // else it is what the store knows of itself
				data[len(data)/2+len(data)*4/10*round/40] ^= 1 << (round % 8) // terms are behind the records
			}
		}
		e := mustOpen(t, small(hurt))
		found, damaged := findAll(e)
		switch {
		case damaged == nil && found != n:
			t.Errorf("round %d: %d of %d are found, and nothing is said", round, found, n)
		case damaged != nil && !errors.Is(damaged, store.ErrCorrupt):
			t.Error(damaged)
		case damaged != nil:
			told++
			e.SetIndexer(nil)
			if err := e.DropIndex(1); err != nil {
				t.Fatal(err)
			}
			if found, err := findAll(e); found > 0 || err != nil {
				t.Errorf("round %d: %d are found after the drop, %v", round, found, err)
			}
			e.SetIndexer(byValue)
			if err := e.BackfillTerms(3, store.HashRange{Last: math.MaxUint64}); err != nil {
				if !errors.Is(err, store.ErrCorrupt) {
					t.Fatal(err)
				}
				break
			}
			if found, err := findAll(e); found != n || err != nil {
				t.Errorf("round %d: %d are found again, %v", round, found, err)
			}
			if err := e.db.Compact(t.Context(), []byte{0}, []byte{255}, false); err != nil {
				t.Errorf("compaction after that: %v", err)
			}
		}
		mustClose(t, e)
	}
	if told < 3 {
		t.Errorf("terms were damaged %d times", told)
	}
}

// findAll counts all candidates of the index.
func findAll(e *Engine) (n int, err error) {
	first, last := store.TermBounds(1)
	for _, err := range e.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}
