package replica

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"unkai"
	"unkai/internal/core/merkle"
)

// newEmptyReplica returns a replica with one empty bucket whose Merkle tree is built.
func newEmptyReplica() *Local {
	r := &Local{Trees: &Trees{buckets: make([]tree, 1)}}
	r.Trees.buckets[0].resetToEmpty(0, merkle.MinDepth)
	return r
}

func testKey(i int) (hash uint64, key []byte) {
	return uint64(i+1) * 0x9e3779b97f4a7c15, fmt.Append(nil, "key", i)
}

// For each backup, the journal has exactly the changed keys or reports that it is incomplete, even
// if runs are interrupted.
func TestJournalTracksChangesPerBackup(t *testing.T) {
	for seed := range uint64(20) {
		rng, r := rand.New(rand.NewPCG(seed, 1)), newEmptyReplica()
		type versions map[int]unkai.Ballot
		current := versions{}
		type backupState struct {
			run  uint32
			sum  uint64
			keys versions
		}
		var backups [maxBackups]backupState
		runs, incremental := uint32(0), 0
		for range 300 {
			for range rng.IntN(20) {
				i, next := rng.IntN(200), unkai.Ballot(rng.Uint64N(2)*rng.Uint64())
				hash, key := testKey(i)
				r.Trees.buckets[0].applyChange(hash, key, current[i], next)
				if current[i] = next; next == 0 {
					delete(current, i)
				}
			}
			runs++
			id := rng.IntN(len(backups))
			backup := &backups[id]
			c := BackupID{ID: uint64(id + 1), PrevRun: backup.run, Run: runs}
			digests, ok := r.Trees.StartBackup(0, 0, c)
			if ok {
				incremental++
				changes, ok := r.Trees.ChangedKeys(0, c)
				if !ok {
					t.Fatalf("seed %d: ChangedKeys is incomplete after StartBackup reported complete", seed)
				}
				digest, replayed := backup.sum, maps.Clone(backup.keys)
				for _, change := range changes {
					digest += change.Delta
					var i int
					if _, err := fmt.Sscanf(change.Key, "key%d", &i); err != nil {
						t.Fatal(err)
					}
					if (replayed[i] == change.LastVersion) != (change.Delta == 0) {
						t.Errorf("seed %d: %s was %v and is %v, which changes the sum by %d", seed, change.Key, replayed[i], change.LastVersion, change.Delta)
					}
					if replayed[i] = change.LastVersion; change.LastVersion == 0 {
						delete(replayed, i)
					}
				}
				if digest != digests[0] || !maps.Equal(replayed, current) {
					t.Fatalf("seed %d, run %d: changes do not add up", seed, runs)
				}
			}
			if rng.IntN(3) > 0 { // Otherwise the run is interrupted
				*backup = backupState{runs, digests[0], maps.Clone(current)}
			}
		}
		if incremental < 200 {
			t.Errorf("seed %d: %d of 300 runs were incremental, want at least 200", seed, incremental)
		}
		if r.Trees.buckets[0].invalidate(); r.Trees.journalBytes.Load() != 0 || r.Trees.buckets[0].tracking {
			t.Errorf("seed %d: %d bytes are left", seed, r.Trees.journalBytes.Load())
		}
	}
}

// The journal is limited by record count, backup count and memory. It uses no memory without a
// backup.
func TestJournalIsBounded(t *testing.T) {
	set := func(r *Local, from, to int, old, next unkai.Ballot) {
		for i := from; i < to; i++ {
			hash, key := testKey(i)
			r.Trees.buckets[0].applyChange(hash, key, old, next)
		}
	}
	r := newEmptyReplica()
	tree := &r.Trees.buckets[0]
	if set(r, 0, 8000, 0, 1); tree.journal != nil || r.Trees.journalBytes.Load() != 0 {
		t.Fatal("changes are tracked without a backup")
	}
	r.Trees.StartBackup(0, merkle.MaxDepth, BackupID{ID: 1, Run: 1})
	for range 100 { // Repeat the same keys
		set(r, 0, 1000, 1, 2)
		set(r, 0, 1000, 2, 1)
	}
	if n := r.Trees.journalBytes.Load(); n == 0 || n > 1000*(changeOverhead+8) {
		t.Errorf("1000 keys take %d bytes", n)
	}
	if set(r, 1000, 2000, 1, 2); tree.journal != nil || tree.tracking || r.Trees.journalBytes.Load() != 0 {
		t.Errorf("journal uses %d bytes after a quarter of the keys changed, want 0", r.Trees.journalBytes.Load())
	}
	for id := range uint64(10) {
		r.Trees.StartBackup(0, 0, BackupID{ID: id + 1, Run: 1})
	}
	if n := len(tree.journal.backups); n != maxBackups {
		t.Errorf("journal tracks %d backups, want maxBackups", n)
	}
	r.Trees.journalBytes.Store(maxJournalBytes)
	if set(r, 0, maxBackups, 1, 2); tree.journal != nil || r.Trees.journalBytes.Load() != maxJournalBytes {
		t.Errorf("journals use %d bytes, limit is %d", r.Trees.journalBytes.Load(), int64(maxJournalBytes))
	}
}
