package replica

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"unkai"
	"unkai/internal/core/merkle"
)

// counted is a replica of one bucket of which all is known, and that holds nothing.
func counted() *Local {
	r := &Local{trees: make([]tree, 1)}
	r.trees[0].emptied(0)
	return r
}

func name(i int) (hash uint64, key []byte) {
	return uint64(i+1) * 0x9e3779b97f4a7c15, fmt.Append(nil, "key", i)
}

// Whoever keeps copies, whether each run keeps what it has read or not: what is noted for one is
// just what has changed, or nothing.
func TestJournalHasWhatCopiesLack(t *testing.T) {
	for seed := range uint64(20) {
		rng, r := rand.New(rand.NewPCG(seed, 1)), counted()
		type held map[int]unkai.Ballot
		now := held{}
		type kept struct {
			run  uint32
			sum  uint64
			held held
		}
		var copies [maxCopies]kept
		runs, known := uint32(0), 0
		for range 300 {
			for range rng.IntN(20) {
				i, next := rng.IntN(200), unkai.Ballot(rng.Uint64N(2)*rng.Uint64())
				hash, key := name(i)
				r.trees[0].change(hash, key, now[i], next)
				if now[i] = next; next == 0 {
					delete(now, i)
				}
			}
			runs++
			id := rng.IntN(len(copies))
			was := &copies[id]
			c := BackupID{ID: uint64(id + 1), PrevRun: was.run, Run: runs}
			sums, ok := r.StartBackup(0, 0, c)
			if ok {
				known++
				changes, ok := r.ChangedKeys(0, c)
				if !ok {
					t.Fatalf("seed %d: what was known is forgotten", seed)
				}
				sum, then := was.sum, maps.Clone(was.held)
				for _, one := range changes {
					sum += one.Delta
					var i int
					if _, err := fmt.Sscanf(one.Key, "key%d", &i); err != nil {
						t.Fatal(err)
					}
					if (then[i] == one.LastVersion) != (one.Delta == 0) {
						t.Errorf("seed %d: %s was %v and is %v, which changes the sum by %d", seed, one.Key, then[i], one.LastVersion, one.Delta)
					}
					if then[i] = one.LastVersion; one.LastVersion == 0 {
						delete(then, i)
					}
				}
				if sum != sums[0] || !maps.Equal(then, now) {
					t.Fatalf("seed %d, run %d: changes do not add up", seed, runs)
				}
			}
			if rng.IntN(3) > 0 { // else the run is interrupted
				*was = kept{runs, sums[0], maps.Clone(now)}
			}
		}
		if known < 200 {
			t.Errorf("seed %d: of 300 runs %d are known", seed, known)
		}
		if r.trees[0].forget(); r.journals.Load() != 0 || r.trees[0].noting {
			t.Errorf("seed %d: %d bytes are left", seed, r.journals.Load())
		}
	}
}

// What is noted is bounded by the records there are, by the copies, and by memory. Who keeps no copy
// pays nothing.
func TestJournalIsBounded(t *testing.T) {
	set := func(r *Local, from, to int, old, next unkai.Ballot) {
		for i := from; i < to; i++ {
			hash, key := name(i)
			r.trees[0].change(hash, key, old, next)
		}
	}
	r := counted()
	tree := &r.trees[0]
	if set(r, 0, 8000, 0, 1); tree.journal != nil || r.journals.Load() != 0 {
		t.Fatal("something is noted, and nobody keeps a copy")
	}
	r.StartBackup(0, merkle.MaxDepth, BackupID{ID: 1, Run: 1})
	for range 100 { // the same ones again and again
		set(r, 0, 1000, 1, 2)
		set(r, 0, 1000, 2, 1)
	}
	if n := r.journals.Load(); n == 0 || n > 1000*(perChange+8) {
		t.Errorf("1000 keys take %d bytes", n)
	}
	if set(r, 1000, 2000, 1, 2); tree.journal != nil || tree.noting || r.journals.Load() != 0 {
		t.Errorf("a quarter has changed, and is noted in %d bytes", r.journals.Load())
	}
	for id := range uint64(10) {
		r.StartBackup(0, 0, BackupID{ID: id + 1, Run: 1})
	}
	if n := len(tree.journal.copies); n != maxCopies {
		t.Errorf("%d copies", n)
	}
	r.journals.Store(maxJournals)
	if set(r, 0, maxCopies, 1, 2); tree.journal != nil || r.journals.Load() != maxJournals {
		t.Errorf("%d bytes are noted, and %d may be", r.journals.Load(), int64(maxJournals))
	}
}
