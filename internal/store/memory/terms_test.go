package memory

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"unsafe"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/test/testenv"
)

// byValue indexes each record by the start of its value.
var byValue = &store.Indexer{
	Extract: func(dst []store.Term, x store.Entry) []store.Term {
		term := store.Term{Index: 1}
		copy(term.Value[:], x.Record.Item.Value)
		return append(dst, term)
	},
	OnOutdated: func(uint64, []byte) {},
}

func countTerms(e *Engine) (n int, err error) {
	first, last := store.TermBounds(1)
	for _, err := range e.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// A flipped bit makes a scan fail instead of returning fewer entries, even after leaves split or
// merge. Dropping and rebuilding the index fixes it.
func TestCorruptTermsAreDetectedAndRebuilt(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1, LimitBytes: 8 * limitPerShard})
	defer func() { _ = e.Close() }()
	e.SetIndexer(byValue)
	n := 3 * leafEntries * len(e.shards)
	put := func(from, to int) {
		for i := from; i < to; i++ {
			putNew(t, e, 0, fmt.Append(nil, "k", i), fmt.Append(nil, i*7919%n))
		}
	}
	put(0, n)
	rng := rand.New(rand.NewPCG(1, 2))
	for round := range 8 {
		s := &e.shards[rng.IntN(len(e.shards))]
		l := &s.leaves[rng.IntN(len(s.leaves))]
		bytes := (*[unsafe.Sizeof(versionedTerm{})]byte)(unsafe.Pointer(&s.entriesOf(l)[rng.IntN(int(l.used))]))
		bytes[rng.IntN(len(bytes))] ^= 1 << rng.IntN(8)
		if round%2 == 1 {
			put(n*(round+1), n*(round+2))
		}
		if found, err := countTerms(e); !errors.Is(err, store.ErrCorrupt) {
			t.Fatalf("round %d: %d are found, %v", round, found, err)
		}
		e.SetIndexer(nil)
		if err := e.DropIndex(1); err != nil {
			t.Fatal(err)
		}
		if found, err := countTerms(e); found > 0 || err != nil {
			t.Fatalf("round %d: %d are found after the drop, %v", round, found, err)
		}
		if round%2 == 1 {
			if err := e.DropBucket(0); err != nil {
				t.Fatal(err)
			}
			put(0, n)
		}
		e.SetIndexer(byValue)
		if err := e.BackfillTerms(0, store.HashRange{Last: math.MaxUint64}); err != nil {
			t.Fatal(err)
		}
		if found, err := countTerms(e); found != n || err != nil {
			t.Fatalf("round %d: %d are found again, %v", round, found, err)
		}
	}
}

func TestTermsAllocateNothing(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	e := openEngine(t, Config{Buckets: 1})
	defer func() { _ = e.Close() }()
	e.SetIndexer(byValue)
	w := newWrite(0, []byte("k"), 0, 1<<16, []byte("joe"))
	if n := testing.AllocsPerRun(100, func() {
		if e.Write(w); w.Err != nil {
			t.Fatal(w.Err)
		}
		w.ExpectedBallot, w.ExpectedPromise = w.Record.Ballot, w.Record.Promise
	}); n >= 1 {
		t.Errorf("%v allocations", n)
	}
}

func TestTermsCountTowardMemoryLimit(t *testing.T) {
	const limit = 8 << 20
	e := openEngine(t, Config{Buckets: 1, LimitBytes: limit})
	defer func() { _ = e.Close() }()
	e.SetIndexer(byValue)
	key, value := []byte("k"), make([]byte, 8)
	ballot, terms := kv.Ballot(0), 0
	for ; ; terms++ { // each write leaves another entry behind
		binary.BigEndian.PutUint64(value, uint64(terms)*0x9e3779b97f4a7c15)
		w := newWrite(0, key, ballot, ballot+1<<16, value)
		if e.Write(w); w.Err != nil {
			if !errors.Is(w.Err, store.ErrFull) {
				t.Fatal(w.Err)
			}
			break
		}
		ballot += 1 << 16
	}
	st := e.Stats()
	if want := limit / int(unsafe.Sizeof(versionedTerm{})) / 2; st.UsedBytes > limit || !st.Full || terms < want {
		t.Errorf("after %d terms %d bytes are used, want at least %d", terms, st.UsedBytes, want)
	}
	w := newWrite(0, key, ballot, ballot+1<<16, nil)
	w.Record.Tombstone, w.Record.Item = true, kv.Item{}
	if e.Write(w); w.Err != nil {
		t.Errorf("delete: %v", w.Err)
	}
	if err := e.DropIndex(1); err != nil {
		t.Fatal(err)
	}
	if err := e.DropBucket(0); err != nil {
		t.Fatal(err)
	}
	if st := e.Stats(); st.UsedBytes != 0 || st.Full {
		t.Errorf("all is dropped, and %d bytes are used", st.UsedBytes)
	}
}

// A value too long to diff inserts its terms on every write. That must not need more memory.
func TestExistingTermIsRewrittenWhenFull(t *testing.T) {
	testenv.SkipIfShort(t)
	e := openEngine(t, Config{Buckets: 1, LimitBytes: 8 << 20})
	defer func() { _ = e.Close() }()
	e.SetIndexer(byValue)
	key, value, ballot := []byte("k"), make([]byte, store.MaxTermDiffLen+1), kv.Ballot(0)
	put := func(n uint64) error {
		binary.BigEndian.PutUint64(value, n)
		w := newWrite(0, key, ballot, ballot+1<<16, value)
		if e.Write(w); w.Err == nil {
			ballot += 1 << 16
		}
		return w.Err
	}
	n := uint64(0)
	for put(n+1) == nil { // until the last leaf is full and no other can be allocated
		n++
	}
	var seen []store.Candidate
	term := store.Term{Index: 1}
	binary.BigEndian.PutUint64(term.Value[:], n)
	for c, err := range e.ScanCandidates(store.Candidate{Term: term}, term) {
		if err != nil {
			t.Fatal(err)
		}
		seen = append(seen, c)
	}
	if err := put(n); err != nil {
		t.Fatalf("the same value again: %v", err)
	}
	if rewritten, err := e.RemoveTerms(seen); len(rewritten) != 1 || err != nil {
		t.Errorf("an entry was removed that was written since it was seen: %v", err)
	}
	if found, err := countTerms(e); found != int(n) || err != nil {
		t.Errorf("%d of %d are found: %v", found, n, err)
	}
}

// Entries without a record are garbage-collected only if OnOutdated reports their keys.
func TestOrphanedTermsAreReported(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1, LimitBytes: 8 << 20})
	defer func() { _ = e.Close() }()
	outdated := map[uint64]bool{}
	e.SetIndexer(&store.Indexer{Extract: byValue.Extract, OnOutdated: func(hash uint64, _ []byte) { outdated[hash] = true }})
	keys := fillUp(t, e, "k", 10_000)
	if n, err := countTerms(e); n != len(keys)+1 || err != nil {
		t.Fatalf("%d entries for %d keys and one rejected write: %v", n, len(keys), err)
	}
	if len(outdated) != 1 || !outdated[hashOf(fmt.Append(nil, "k", len(keys)))] {
		t.Errorf("%d keys were reported, want only the rejected one", len(outdated))
	}
	clear(outdated)
	if purgeAll(t, e, keys, 1<<16); len(outdated) != len(keys) {
		t.Errorf("%d of %d purged keys were reported", len(outdated), len(keys))
	}
}

// Nothing would ever remove such an entry.
func TestIndexRemovedDuringWriteLeavesNoEntry(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1})
	defer func() { _ = e.Close() }()
	e.SetIndexer(&store.Indexer{Extract: func(dst []store.Term, x store.Entry) []store.Term {
		e.SetIndexer(nil)
		return byValue.Extract(dst, x)
	}})
	putNew(t, e, 0, []byte("k"), []byte("joe"))
	if n, err := countTerms(e); n != 0 || err != nil {
		t.Errorf("%d entries: %v", n, err)
	}
}
