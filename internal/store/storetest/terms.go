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

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests of secondary indexes.

// extractWords indexes a record by the words of its value. Capitalized words go to a second index.
func extractWords(dst []store.Term, e store.Entry) []store.Term {
	for w := range bytes.FieldsSeq(e.Record.Item.Value) {
		dst = append(dst, wordTerm(string(w)))
	}
	return dst
}

// wordIndexer indexes by words and ignores outdated terms.
var wordIndexer = &store.Indexer{Extract: extractWords, OnOutdated: func(uint64, []byte) {}}

func wordTerm(w string) store.Term {
	t := store.Term{Index: 1}
	if w[0] < 'a' {
		t.Index = 2
	}
	copy(t.Value[:], w)
	return t
}

// bucketOf returns the bucket of a hash in an engine with exactly Buckets buckets.
func bucketOf(hash uint64) kv.Bucket { return kv.Bucket(hash / (math.MaxUint64/Buckets + 1)) }

// indexEntry is a candidate without its version.
type indexEntry struct {
	term store.Term
	hash uint64
}

// allCandidates returns the entries of both indexes and checks their order.
func allCandidates(t tester, e store.Engine) map[indexEntry]store.Candidate {
	t.Helper()
	first, _ := store.TermBounds(1)
	_, last := store.TermBounds(2)
	all := map[indexEntry]store.Candidate{}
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
		all[indexEntry{c.Term, c.Hash}] = c
	}
	return all
}

// scanIndexEntries derives the correct index entries from a full scan.
func scanIndexEntries(t tester, e store.Engine) map[indexEntry]bool {
	t.Helper()
	all := map[indexEntry]bool{}
	for b := range kv.Bucket(Buckets) {
		for x, err := range e.Scan(b) {
			if err != nil {
				t.Fatalf("scan: %v", err)
			}
			for _, term := range extractWords(nil, x) {
				all[indexEntry{term, x.Hash}] = true
			}
		}
	}
	return all
}

// checkIndex checks that the index covers every record, and that it is exact once obsolete terms
// are removed.
func checkIndex(t tester, e store.Engine) {
	t.Helper()
	actual := scanIndexEntries(t, e)
	compare := func() int {
		has := allCandidates(t, e)
		for x := range actual {
			if _, ok := has[x]; !ok {
				t.Fatalf("no candidate for %s, of hash %x", bytes.TrimRight(x.term.Value[:], "\x00"), x.hash)
			}
		}
		return len(has)
	}
	compare()
	if err := removeObsoleteTerms(e); err != nil {
		t.Fatalf("removing terms: %v", err)
	}
	if n := compare(); n != len(actual) {
		t.Fatalf("%d candidates are left, want %d", n, len(actual))
	}
}

// removeObsoleteTerms removes the index entries that match no record, as package store prescribes.
func removeObsoleteTerms(e store.Engine) error {
	first, _ := store.TermBounds(1)
	_, last := store.TermBounds(2)
	var obsolete []store.Candidate
	for c, err := range e.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			return err
		}
		has := false
		for x, err := range e.ScanRanges(bucketOf(c.Hash), []store.HashRange{{First: c.Hash, Last: c.Hash}}) {
			if err != nil {
				return err
			}
			has = has || slices.Contains(extractWords(nil, x), c.Term)
		}
		if !has {
			obsolete = append(obsolete, c)
		}
	}
	_, err := e.RemoveTerms(obsolete)
	return err
}

// collidingHash gives keys 2i and 2i+1 the same hash.
func collidingHash(n int) uint64 { return hashOf(keyN(n / 2)) }

// After any sequence of operations, each record is indexed by all its terms, and OnOutdated reports
// each record that loses a term.
func testTerms(t *testing.T, open OpenFunc) {
	checkProperty(t, func(rt *rapid.T) {
		e := open(t, Options{ExactBuckets: true})
		defer closeEngine(t, e)
		outdated := map[string]uint64{}
		terms := &store.Indexer{Extract: extractWords, OnOutdated: func(hash uint64, key []byte) {
			outdated[string(key)] = hash
		}}
		e.SetIndexer(terms)
		m := newModel()
		stored := map[int]store.Record{}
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
				w := newOverwrite(bucketOf(collidingHash(n)), keyN(n), stored[n], r)
				w.Hash = collidingHash(n)
				clear(outdated)
				if err := tryWrite(e, w); err != nil {
					t.Fatalf("write: %v", err)
				}
				has := extractWords(nil, store.Entry{Record: r})
				for _, term := range extractWords(nil, store.Entry{Record: stored[n]}) {
					if !slices.Contains(has, term) && outdated[string(keyN(n))] != w.Hash {
						t.Fatalf("the store did not report that %q replaced %q", r.Item.Value, stored[n].Item.Value)
					}
				}
				stored[n] = r
			},
			"purge": func(t *rapid.T) {
				n := key.Draw(t, "key")
				r := stored[n]
				var err error
				switch {
				case r.Kind() == store.KindNone:
				case len(r.CausalMeta) > 0:
					err = PurgeEventual(e, bucketOf(collidingHash(n)), collidingHash(n), keyN(n), r.Ballot, r.Promise)
				default:
					err = Purge(e, bucketOf(collidingHash(n)), collidingHash(n), keyN(n), r.Ballot)
				}
				if err != nil {
					t.Fatalf("purge: %v", err)
				}
				delete(stored, n)
			},
			"drop and refill": func(t *rapid.T) {
				b := bucketOf(collidingHash(key.Draw(t, "key")))
				var all []store.Entry
				for n, r := range stored {
					if bucketOf(collidingHash(n)) == b {
						all = append(all, store.Entry{Hash: collidingHash(n), Key: keyN(n), Record: r})
					}
				}
				sortEntries(all)
				if err := e.DropBucket(b); err != nil {
					t.Fatalf("drop: %v", err)
				}
				if rapid.Bool().Draw(t, "cleaned") {
					if err := removeObsoleteTerms(e); err != nil {
						t.Fatalf("removing terms: %v", err)
					}
				}
				if skipped := writeNew(t, e, b, all); len(skipped) > 0 {
					t.Fatalf("WriteNew skipped %v", skipped)
				}
			},
			"index": func(t *rapid.T) {
				e.SetIndexer(nil)
				for i := range uint32(2) {
					if err := e.DropIndex(i + 1); err != nil {
						t.Fatalf("dropping terms: %v", err)
					}
				}
				if has := allCandidates(t, e); len(has) > 0 {
					t.Fatalf("%d candidates are left of dropped indexes", len(has))
				}
				e.SetIndexer(terms)
				for n := 0; n < 12; n += 2 {
					h := collidingHash(n)
					if err := e.BackfillTerms(bucketOf(h), store.HashRange{First: h, Last: h}); err != nil {
						t.Fatalf("adding terms: %v", err)
					}
				}
			},
			"clean": func(t *rapid.T) {
				if err := removeObsoleteTerms(e); err != nil {
					t.Fatalf("removing terms: %v", err)
				}
			},
		})
		checkIndex(rt, e)
	})
}

// ScanCandidates returns the requested range in order, and can resume at any candidate.
func testCandidates(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{ExactBuckets: true})
	e.SetIndexer(wordIndexer)
	const keys = 700
	for i := range keys {
		h := hashOf(keyN(i))
		w := newWrite(bucketOf(h), keyN(i), 0, newItem(ballotN(1), fmt.Sprintf("all %c", 'b'+rune(i%7))), nil)
		if err := tryWrite(e, w); err != nil {
			t.Fatal(err)
		}
	}
	all := slices.SortedFunc(maps.Keys(allCandidates(t, e)), func(a, b indexEntry) int {
		x, y := a.term.Entry(a.hash), b.term.Entry(b.hash)
		return bytes.Compare(x[:], y[:])
	})
	if len(all) != 2*keys {
		t.Fatalf("there are %d candidates, want %d", len(all), 2*keys)
	}
	scanPage := func(from store.Candidate, last store.Term, limit int) (got []indexEntry, next store.Candidate) {
		for c, err := range e.ScanCandidates(from, last) {
			if err != nil {
				t.Fatal(err)
			}
			got, next = append(got, indexEntry{c.Term, c.Hash}), c.Next()
			if len(got) == limit {
				break
			}
		}
		return got, next
	}
	between := func(from, to string) (want []indexEntry) {
		for _, x := range all {
			first, last := wordTerm(from), wordTerm(to)
			if bytes.Compare(x.term.Value[:], first.Value[:]) >= 0 &&
				bytes.Compare(x.term.Value[:], last.Value[:]) <= 0 {
				want = append(want, x)
			}
		}
		return want
	}
	termRanges := [][2]string{{"all", "all"}, {"b", "b"}, {"c", "e"}, {"a", "h"}, {"h", "h"}, {"x", "z"}, {"e", "c"}}
	for _, c := range termRanges {
		if got, _ := scanPage(store.Candidate{Term: wordTerm(c[0])}, wordTerm(c[1]), math.MaxInt); !slices.Equal(got, between(c[0], c[1])) {
			t.Errorf("from %q to %q there are %d candidates, want %d", c[0], c[1], len(got), len(between(c[0], c[1])))
		}
	}
	var got []indexEntry
	for next := (store.Candidate{Term: wordTerm("all")}); ; {
		page, after := scanPage(next, wordTerm("z"), 13)
		if len(page) == 0 {
			break
		}
		got, next = append(got, page...), after
	}
	if !slices.Equal(got, all) {
		t.Errorf("in pages there are %d candidates, want %d", len(got), len(all))
	}
}

// RemoveTerms keeps and returns an entry that was written again after it was scanned.
func testRemoveTermsKeepsRewritten(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{ExactBuckets: true})
	e.SetIndexer(wordIndexer)
	stored := store.Record{}
	put := func(n uint64, text string) {
		t.Helper()
		r := newItem(ballotN(n), text)
		putOver(t, e, bucketOf(hashOf(keyN(0))), keyN(0), stored, r)
		stored = r
	}
	put(1, "a b")
	put(2, "c")
	var obsolete []store.Candidate
	for x, c := range allCandidates(t, e) {
		if x.term != wordTerm("c") {
			obsolete = append(obsolete, c)
		}
	}
	put(3, "a c")
	skipped, err := e.RemoveTerms(obsolete)
	if err != nil || len(obsolete) != 2 || len(skipped) != 1 ||
		skipped[0].Term != wordTerm("a") || len(allCandidates(t, e)) != 2 {
		t.Errorf("RemoveTerms of %d entries kept %+v, and the index has %d: %v",
			len(obsolete), skipped, len(allCandidates(t, e)), err)
	}
}

// An overwrite does not rewrite the terms that the previous record had. It does if a record without
// them came in between, or if the previous record may be unindexed.
func testUnchangedTerms(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{ExactBuckets: true})
	e.SetIndexer(wordIndexer)
	b, hash, stored := bucketOf(hashOf(keyN(0))), hashOf(keyN(0)), store.Record{}
	put := func(n uint64, r store.Record) map[indexEntry]store.Candidate {
		t.Helper()
		putOver(t, e, b, keyN(0), stored, r)
		stored = r
		return allCandidates(t, e)
	}
	a, other := indexEntry{wordTerm("a"), hash}, indexEntry{wordTerm("c"), hash}
	first := put(1, newItem(ballotN(1), "a b"))
	second := put(2, newItem(ballotN(2), "a c"))
	if second[a] != first[a] || second[other].Version == 0 {
		t.Errorf("%+v was written again, or %+v was not", second[a], second[other])
	}
	put(3, newTombstone(ballotN(3)))
	if err := removeObsoleteTerms(e); err != nil || len(allCandidates(t, e)) > 0 {
		t.Fatalf("a deleted record has %d terms: %v", len(allCandidates(t, e)), err)
	}
	if put(4, newItem(ballotN(4), "a c"))[a].Version == first[a].Version {
		t.Error("a term was not rewritten after a delete")
	}
	checkIndex(t, e)
}

// A completed write is in the index, despite concurrent writes, removals and backfills.
func testTermsRaces(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{ExactBuckets: true})
	e.SetIndexer(wordIndexer)
	const workers, keys, rounds = 4, 6, 60
	stop := make(chan struct{})
	var cleaner, writers sync.WaitGroup
	cleaner.Go(func() {
		for {
			if err := removeObsoleteTerms(e); err != nil {
				t.Error(err)
				return
			}
			e.SetIndexer(wordIndexer)
			if err := e.BackfillTerms(bucketOf(hashOf(keyN(0))), store.HashRange{Last: math.MaxUint64}); err != nil {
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
				r := newItem(ballotN(uint64(round+1)), text)
				if rng.IntN(10) == 0 {
					r.Item.Value = append(r.Item.Value, bytes.Repeat([]byte{' '}, 50_000)...)
				}
				if err := tryWrite(e, newOverwrite(bucketOf(hash), key, last[n], r)); err != nil {
					t.Error(err)
					return
				}
				last[n] = r
				if !isCandidate(e, wordTerm(text), hash) {
					t.Errorf("%s is not found by %q", key, text)
					return
				}
			}
		})
	}
	writers.Wait()
	close(stop)
	cleaner.Wait()
	checkIndex(t, e)
}

// fillWords overwrites some keys with words and updates stored.
func fillWords(t tester, e store.Engine, stored map[int]store.Record, round int) {
	t.Helper()
	for i := range 60 {
		n := i * (round + 1) % 100
		r := newItem(ballotN(uint64(100*round+i+1)), fmt.Sprintf("all W%d %c", n, 'a'+rune(i%9)))
		putOver(t, e, bucketOf(hashOf(keyN(n))), keyN(n), stored[n], r)
		stored[n] = r
	}
}

// The index survives a reopen.
func testReopenTerms(t *testing.T, open func(t *testing.T) store.Engine) {
	stored := map[int]store.Record{}
	for life := range 4 {
		e := open(t)
		checkIndex(t, e)
		e.SetIndexer(wordIndexer)
		fillWords(t, e, stored, life)
		closeEngine(t, e)
	}
}

func isCandidate(e store.Engine, term store.Term, hash uint64) bool {
	for c, err := range e.ScanCandidates(store.Candidate{Term: term, Hash: hash}, term) {
		return err == nil && c.Hash == hash
	}
	return false
}
