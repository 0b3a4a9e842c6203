package storetest

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"unkai"
	"unkai/internal/store"
)

// words has a record be found by the words of its value: those with a capital by a second index.
func words(dst []store.Term, e store.Entry) []store.Term {
	for _, w := range bytes.Fields(e.Record.Item.Value) {
		dst = append(dst, word(string(w)))
	}
	return dst
}

// byWords are those, and nobody hears what is outdated.
var byWords = &store.Indexer{Extract: words, OnOutdated: func(uint64, []byte) {}}

// word is the term of one.
func word(w string) store.Term {
	t := store.Term{Index: 1}
	if w[0] < 'a' {
		t.Index = 2
	}
	copy(t.Value[:], w)
	return t
}

// home is the bucket of a hash, if the engine has Buckets.
func home(hash uint64) unkai.Bucket { return unkai.Bucket(hash / (math.MaxUint64/Buckets + 1)) }

// entry is a candidate without its version.
type entry struct {
	term store.Term
	hash uint64
}

// candidates are all that an engine has of two indexes.
func candidates(t tester, e store.Engine) map[entry]store.Candidate {
	t.Helper()
	first, _ := store.TermBounds(1)
	_, last := store.TermBounds(2)
	all := map[entry]store.Candidate{}
	var before store.TermEntry
	for c, err := range e.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			t.Fatalf("candidates: %v", err)
		}
		x := c.Term.Entry(c.Hash)
		if bytes.Compare(x[:], before[:]) <= 0 {
			t.Fatalf("%v comes after %v", x, before)
		}
		before = x
		all[entry{c.Term, c.Hash}] = c
	}
	return all
}

// truth is what a plain scan of everything finds.
func truth(t tester, e store.Engine) map[entry]bool {
	t.Helper()
	all := map[entry]bool{}
	for b := range unkai.Bucket(Buckets) {
		for x, err := range e.Scan(b) {
			if err != nil {
				t.Fatalf("scan: %v", err)
			}
			for _, term := range words(nil, x) {
				all[entry{term, x.Hash}] = true
			}
		}
	}
	return all
}

// allFound: whatever a scan finds is a candidate. What else is one goes when it is removed.
func allFound(t tester, e store.Engine) {
	t.Helper()
	is := truth(t, e)
	compare := func() int {
		has := candidates(t, e)
		for x := range is {
			if _, ok := has[x]; !ok {
				t.Fatalf("no candidate for %s, of hash %x", bytes.TrimRight(x.term.Value[:], "\x00"), x.hash)
			}
		}
		return len(has)
	}
	compare()
	if err := clean(e); err != nil {
		t.Fatalf("removing terms: %v", err)
	}
	if n := compare(); n != len(is) {
		t.Fatalf("%d candidates are left, want %d", n, len(is))
	}
}

// clean removes what is no longer true, as the contract has it.
func clean(e store.Engine) error {
	first, _ := store.TermBounds(1)
	_, last := store.TermBounds(2)
	var gone []store.Candidate
	for c, err := range e.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			return err
		}
		has := false
		for x, err := range store.ScanRanges(e, home(c.Hash), []store.HashRange{{First: c.Hash, Last: c.Hash}}) {
			if err != nil {
				return err
			}
			has = has || slices.Contains(words(nil, x), c.Term)
		}
		if !has {
			gone = append(gone, c)
		}
	}
	_, err := e.RemoveTerms(gone)
	return err
}

// colliding is the hash of a key: of each two that follow each other one and the same.
func colliding(n int) uint64 { return hashOf(keyN(n / 2)) }

// testTerms: whatever happens to records, each is found by each of its terms, and who asks hears when one
// of them is outdated.
func testTerms(t *testing.T, open OpenFunc) {
	checkProperty(t, func(rt *rapid.T) {
		e := open(t, Options{ExactBuckets: true})
		defer shut(t, e)
		heard := map[string]uint64{}
		terms := &store.Indexer{Extract: words, OnOutdated: func(hash uint64, key []byte) { heard[string(key)] = hash }}
		e.SetIndexer(terms)
		m := newModel()
		held := map[int]store.Record{}
		key := rapid.IntRange(0, 11)
		value := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c", "D", "E", "longer-than-any-other-w"}), 0, 3)
		rt.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				n := key.Draw(t, "key")
				r := m.drawRecord(t)
				if r.Kind() == store.KindItem {
					r.Item.Value = nil
					for _, w := range value.Draw(t, "words") {
						r.Item.Value = fmt.Appendf(r.Item.Value, "%s ", w)
					}
					if rapid.IntRange(0, 9).Draw(t, "long") == 0 {
						r.Item.Value = append(r.Item.Value, make([]byte, 100_000)...)
						for i := range r.Item.Value {
							r.Item.Value[i] = max(r.Item.Value[i], ' ')
						}
					}
				}
				w := over(home(colliding(n)), keyN(n), held[n], r)
				w.Hash = colliding(n)
				clear(heard)
				if err := try(e, w); err != nil {
					t.Fatalf("write: %v", err)
				}
				has := words(nil, store.Entry{Record: r})
				for _, term := range words(nil, store.Entry{Record: held[n]}) {
					if !slices.Contains(has, term) && heard[string(keyN(n))] != w.Hash {
						t.Fatalf("the store did not report that %q replaced %q", r.Item.Value, held[n].Item.Value)
					}
				}
				held[n] = r
			},
			"purge": func(t *rapid.T) {
				n := key.Draw(t, "key")
				r := held[n]
				var err error
				switch {
				case r.Kind() == store.KindNone:
				case len(r.CausalMeta) > 0:
					err = e.PurgeEventual(home(colliding(n)), colliding(n), keyN(n), r.Ballot, r.Promise)
				default:
					err = e.Purge(home(colliding(n)), colliding(n), keyN(n), r.Ballot)
				}
				if err != nil {
					t.Fatalf("purge: %v", err)
				}
				delete(held, n)
			},
			"drop and bring": func(t *rapid.T) {
				b := home(colliding(key.Draw(t, "key")))
				var all []store.Entry
				for n, r := range held {
					if home(colliding(n)) == b {
						all = append(all, store.Entry{Hash: colliding(n), Key: keyN(n), Record: r})
					}
				}
				inOrder(all)
				if err := e.DropBucket(b); err != nil {
					t.Fatalf("drop: %v", err)
				}
				if rapid.Bool().Draw(t, "cleaned") {
					if err := clean(e); err != nil {
						t.Fatalf("removing terms: %v", err)
					}
				}
				if left := writeNew(t, e, b, all); len(left) > 0 {
					t.Fatalf("left are %v", left)
				}
			},
			"index": func(t *rapid.T) {
				e.SetIndexer(nil)
				for i := range uint32(2) {
					if err := e.DropIndex(i + 1); err != nil {
						t.Fatalf("dropping terms: %v", err)
					}
				}
				if has := candidates(t, e); len(has) > 0 {
					t.Fatalf("%d candidates are left of dropped indexes", len(has))
				}
				e.SetIndexer(terms)
				for n := 0; n < 12; n += 2 {
					h := colliding(n)
					if err := e.BackfillTerms(home(h), store.HashRange{First: h, Last: h}); err != nil {
						t.Fatalf("adding terms: %v", err)
					}
				}
			},
			"clean": func(t *rapid.T) {
				if err := clean(e); err != nil {
					t.Fatalf("removing terms: %v", err)
				}
			},
		})
		allFound(rt, e)
	})
}

// testCandidates: they are what is asked for, in order, from wherever one goes on.
func testCandidates(t *testing.T, open OpenFunc) {
	e := begin(t, open, Options{ExactBuckets: true})
	e.SetIndexer(byWords)
	const keys = 700
	for i := range keys {
		h := hashOf(keyN(i))
		w := newWrite(home(h), keyN(i), 0, item(at(1), fmt.Sprintf("all %c", 'b'+rune(i%7))), nil)
		if err := try(e, w); err != nil {
			t.Fatal(err)
		}
	}
	var all []entry
	for x := range maps.Keys(candidates(t, e)) {
		all = append(all, x)
	}
	slices.SortFunc(all, func(a, b entry) int {
		x, y := a.term.Entry(a.hash), b.term.Entry(b.hash)
		return bytes.Compare(x[:], y[:])
	})
	if len(all) != 2*keys {
		t.Fatalf("there are %d candidates, want %d", len(all), 2*keys)
	}
	ask := func(from store.Candidate, last store.Term, most int) (got []entry, next store.Candidate) {
		for c, err := range e.ScanCandidates(from, last) {
			if err != nil {
				t.Fatal(err)
			}
			got, next = append(got, entry{c.Term, c.Hash}), c.Next()
			if len(got) == most {
				break
			}
		}
		return got, next
	}
	some := func(from, to string) (want []entry) {
		for _, x := range all {
			first, last := word(from), word(to)
			if bytes.Compare(x.term.Value[:], first.Value[:]) >= 0 && bytes.Compare(x.term.Value[:], last.Value[:]) <= 0 {
				want = append(want, x)
			}
		}
		return want
	}
	for _, c := range [][2]string{{"all", "all"}, {"b", "b"}, {"c", "e"}, {"a", "h"}, {"h", "h"}, {"x", "z"}, {"e", "c"}} {
		if got, _ := ask(store.Candidate{Term: word(c[0])}, word(c[1]), math.MaxInt); !slices.Equal(got, some(c[0], c[1])) {
			t.Errorf("from %q to %q there are %d candidates, want %d", c[0], c[1], len(got), len(some(c[0], c[1])))
		}
	}
	var got []entry
	for next := (store.Candidate{Term: word("all")}); ; {
		page, behind := ask(next, word("z"), 13)
		if len(page) == 0 {
			break
		}
		got, next = append(got, page...), behind
	}
	if !slices.Equal(got, all) {
		t.Errorf("in pages there are %d candidates, want %d", len(got), len(all))
	}
}

// testTermsLeft: what was written again since it was seen stays, and that is said.
func testTermsLeft(t *testing.T, open OpenFunc) {
	e := begin(t, open, Options{ExactBuckets: true})
	e.SetIndexer(byWords)
	held := store.Record{}
	put := func(n uint64, text string) {
		t.Helper()
		r := item(at(n), text)
		putOver(t, e, home(hashOf(keyN(0))), keyN(0), held, r)
		held = r
	}
	put(1, "a b")
	put(2, "c")
	var gone []store.Candidate
	for x, c := range candidates(t, e) {
		if x.term != word("c") {
			gone = append(gone, c)
		}
	}
	put(3, "a c")
	left, err := e.RemoveTerms(gone)
	if err != nil || len(gone) != 2 || len(left) != 1 || left[0].Term != word("a") || len(candidates(t, e)) != 2 {
		t.Errorf("of %d there are left %+v, of all %d: %v", len(gone), left, len(candidates(t, e)), err)
	}
}

// testTermsThatStay: what a record is found by already is not written with the next one, and is found all
// the same; but it is where something else was there between them.
func testTermsThatStay(t *testing.T, open OpenFunc) {
	e := begin(t, open, Options{ExactBuckets: true})
	e.SetIndexer(byWords)
	b, hash, held := home(hashOf(keyN(0))), hashOf(keyN(0)), store.Record{}
	put := func(n uint64, r store.Record) map[entry]store.Candidate {
		t.Helper()
		putOver(t, e, b, keyN(0), held, r)
		held = r
		return candidates(t, e)
	}
	a, other := entry{word("a"), hash}, entry{word("c"), hash}
	first := put(1, item(at(1), "a b"))
	second := put(2, item(at(2), "a c"))
	if second[a] != first[a] || second[other].Version == 0 {
		t.Errorf("%+v was written again, or %+v was not", second[a], second[other])
	}
	put(3, tombstone(at(3)))
	if err := clean(e); err != nil || len(candidates(t, e)) > 0 {
		t.Fatalf("a deleted record has %d terms: %v", len(candidates(t, e)), err)
	}
	if put(4, item(at(4), "a c"))[a].Version == first[a].Version {
		t.Error("what is found by a term again has not written it")
	}
	allFound(t, e)
	e.SetIndexer(nil)
	put(5, item(at(5), "unentered"))
	e.SetIndexer(&store.Indexer{Extract: words, OnOutdated: byWords.OnOutdated, MayBeUnindexed: func(store.Record) bool { return true }})
	put(6, item(at(6), "unentered"))
	allFound(t, e)
}

// testTermsRaces: a write that has ended is found, while others write, and while what is no
// longer true is removed, and everything is indexed anew.
func testTermsRaces(t *testing.T, open OpenFunc) {
	e := begin(t, open, Options{ExactBuckets: true})
	e.SetIndexer(byWords)
	const workers, keys, rounds = 4, 6, 60
	stop := make(chan struct{})
	var cleaner, writers sync.WaitGroup
	cleaner.Go(func() {
		for {
			if err := clean(e); err != nil {
				t.Error(err)
				return
			}
			e.SetIndexer(byWords)
			if err := e.BackfillTerms(home(hashOf(keyN(0))), store.HashRange{Last: math.MaxUint64}); err != nil {
				t.Error(err)
				return
			}
			select {
			case <-stop:
				return
			default:
			}
		}
	})
	for worker := range workers {
		writers.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(worker), 7))
			last := map[int]store.Record{}
			for round := range rounds {
				n := worker*keys + rng.IntN(keys)
				key, hash := keyN(n), hashOf(keyN(n))
				text := string(rune('a' + rng.IntN(3)))
				r := item(at(uint64(round+1)), text)
				if rng.IntN(10) == 0 {
					r.Item.Value = append(r.Item.Value, bytes.Repeat([]byte{' '}, 50_000)...)
				}
				if err := try(e, over(home(hash), key, last[n], r)); err != nil {
					t.Error(err)
					return
				}
				last[n] = r
				if !named(e, word(text), hash) {
					t.Errorf("%s is not found by %q", key, text)
					return
				}
			}
		})
	}
	writers.Wait()
	close(stop)
	cleaner.Wait()
	allFound(t, e)
}

// fillWords writes words to some keys, over what is held of them.
func fillWords(t tester, e store.Engine, held map[int]store.Record, round int) {
	t.Helper()
	for i := range 60 {
		n := i * (round + 1) % 100
		r := item(at(uint64(100*round+i+1)), fmt.Sprintf("all W%d %c", n, 'a'+rune(i%9)))
		putOver(t, e, home(hashOf(keyN(n))), keyN(n), held[n], r)
		held[n] = r
	}
}

// testReopenTerms: what outlives an engine is found as before.
func testReopenTerms(t *testing.T, open func(t *testing.T) store.Engine) {
	held := map[int]store.Record{}
	for life := range 4 {
		e := open(t)
		allFound(t, e)
		e.SetIndexer(byWords)
		fillWords(t, e, held, life)
		shut(t, e)
	}
}

// named reports whether a hash is a candidate for a term.
func named(e store.Engine, term store.Term, hash uint64) bool {
	for c, err := range e.ScanCandidates(store.Candidate{Term: term, Hash: hash}, term) {
		return err == nil && c.Hash == hash
	}
	return false
}
