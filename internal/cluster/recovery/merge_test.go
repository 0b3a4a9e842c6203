package recovery

import (
	"math/rand/v2"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/store"
)

// takeNextKey must return each key up to the last hash once and in order, with its record from every page that has it.
func TestTakeNextKeyMergesPages(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		pages, last := make([][]store.Entry, 3), rng.Uint64N(5)
		type row struct {
			hash    uint64
			key     string
			ballots [3]unkai.Ballot
		}
		var want, got []row
		for hash := range uint64(5) {
			for _, key := range []string{"a", "b"} {
				r := row{hash: hash, key: key}
				for i := range pages {
					if r.ballots[i] = unkai.Ballot(rng.IntN(2) * (i + 1)); r.ballots[i] != 0 {
						pages[i] = append(pages[i], store.Entry{Hash: hash, Key: []byte(key),
							Record: store.Record{Ballot: r.ballots[i]}})
					}
				}
				if hash <= last && r.ballots != [3]unkai.Ballot{} {
					want = append(want, r)
				}
			}
		}
		for e, records := takeNextKey(pages, last); records != nil; e, records = takeNextKey(pages, last) {
			got = append(got, row{e.Hash, string(e.Key),
				[3]unkai.Ballot{records[0].Ballot, records[1].Ballot, records[2].Ballot}})
		}
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, want)
		}
	}
}
