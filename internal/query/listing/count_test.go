package listing

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// listGroups returns a listing of groups of keys that share a hash, with ten groups per page.
func listGroups(groups, size int) func(context.Context, *kv.List) (kv.Page, error) {
	hashes := make([]uint64, groups)
	for i := range hashes {
		hashes[i] = rand.Uint64()
	}
	slices.Sort(hashes)
	return func(_ context.Context, q *kv.List) (p kv.Page, _ error) {
		at, _ := slices.BinarySearch(hashes, q.First)
		for i, hash := range hashes[at:] {
			if q.Last != 0 && hash > q.Last {
				break
			}
			if i == 10 {
				p.Next = hash
				return p, nil
			}
			p.Keys = append(p.Keys, slices.Repeat([]kv.Listed{{Hash: hash}}, size)...)
		}
		p.Done = true
		return p, nil
	}
}

func TestMarginCoversGroups(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, c := range []struct{ groups, size, maxMisses int }{{100, 300, 0}, {1000, 300, 12}} {
		const runs = 40 // More than 12 misses at a rate of 5% have a probability below 1e-7
		misses := 0
		for range runs {
			n, err := Estimate(t.Context(), listGroups(c.groups, c.size), kv.List{})
			if err != nil {
				t.Fatal(err)
			}
			if off := n.Keys - int64(c.groups*c.size); max(off, -off) > n.Within {
				misses++
			}
		}
		if misses > c.maxMisses {
			t.Errorf("%+v: %d of %d estimates miss their margin", c, misses, runs)
		}
	}
}
