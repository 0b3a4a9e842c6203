package listing_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/nodetest"
	"unkai/internal/query/listing"
	"unkai/internal/store"
)

// Who keeps what was listed, and lists again only what the sums say has changed, has everything.
func TestWhatHasNotChangedNeedNotBeListed(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 2)), now: map[string]held{}}
				for range 400 {
					w.change()
				}
				w.RebuildTrees(t)
				was := make([]listing.Digests, 16)
				kept := map[string]string{}
				hashes := map[string]uint64{}
				for round := range 12 {
					if round == 9 { // nothing is changed, and all replicas hold the same
						w.repair()
					}
					ranges := 0
					for b := range was {
						l := w.Nodes[w.rng.IntN(3)].Lister
						since, err := l.DiffBucket(t.Context(), unkai.Bucket(b), &was[b], listing.BackupID{}, 0, func() error { return nil })
						now := since.Digests
						if seed == 0 { // some that are coarser, too
							now, err = l.FetchDigests(t.Context(), unkai.Bucket(b), w.rng.IntN(8))
						}
						if err != nil {
							t.Fatal(err)
						}
						for _, r := range now.ChangedSince(&was[b]) {
							ranges++
							maps.DeleteFunc(kept, func(key, _ string) bool { return hashes[key] >= r.First && hashes[key] <= r.Last })
							for _, one := range w.list(unkai.List{First: r.First, Last: r.Last, Values: true}, func() {}) {
								kept[string(one.Key)], hashes[string(one.Key)] = string(one.Item.Value), one.Hash
							}
						}
						was[b] = now
					}
					for key := range w.now {
						if is := w.holds(key).value; kept[key] != is {
							t.Errorf("round %d: %q is kept as %q, and is %q", round, key, kept[key], is)
						}
					}
					switch {
					case round == 11 && ranges > 0:
						t.Errorf("%d ranges are listed again, and nothing has changed", ranges)
					case round < 9:
						if w.rng.IntN(3) == 0 {
							w.deafen()
						}
						for range w.rng.IntN(10) {
							w.change()
						}
					}
				}
			})
		})
	}
}

// What is known of what has changed is what a list gives, whatever expires, is always writable, or has
// been missed by a replica.
func TestWhatHasChangedIsKnown(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 5)), now: map[string]held{}}
				if seed%2 == 1 {
					w.alwaysWritable("c:")
				}
				for range 400 {
					w.change()
				}
				w.repair()
				w.RebuildTrees(t)
				var was [16]listing.Digests
				known, keys := 0, 0
				for range 12 {
					for b := range was {
						room := w.rng.IntN(3) * 500 // sometimes too little
						now, err := w.Nodes[w.rng.IntN(3)].Lister.DiffBucket(t.Context(), unkai.Bucket(b), &was[b], listing.BackupID{}, room, func() error { return nil })
						if err != nil {
							t.Fatal(err)
						}
						was[b] = now.Digests
						if !now.HasKeys {
							continue
						}
						known++
						for _, r := range now.ChangedRanges {
							list := w.list(unkai.List{First: r.First, Last: r.Last, Values: true, Siblings: true}, func() {})
							have := slices.DeleteFunc(slices.Clone(now.Keys), func(k unkai.Listed) bool { return k.Hash < r.First || k.Hash > r.Last })
							if fmt.Sprint(have) != fmt.Sprint(list) {
								t.Errorf("bucket %d: known are %v, listed %v", b, have, list)
							}
							keys += len(have)
						}
					}
					w.Now.Add(int64(w.rng.IntN(30)))
					w.deafen()
					for range w.rng.IntN(20) {
						w.change()
					}
				}
				if known < 20 || keys < 20 {
					t.Errorf("of %d buckets is known what has changed, %d keys", known, keys)
				}
			})
		})
	}
}

// Little is listed again beside what has changed: a sum is for few keys.
func TestNeighboursNeedNotBeListed(t *testing.T) {
	c := nodetest.New(t, 3, 16)
	const all, changes = 10_000, 100
	key := func(i int) string { return fmt.Sprint("key", i) }
	set := func(i int, ballot unkai.Ballot) {
		for _, n := range c.Nodes {
			c.Accept(t, n, key(i), "value", ballot)
		}
	}
	for i := range all {
		set(i, 1<<20)
	}
	c.RebuildTrees(t)
	lister := c.Nodes[0].Lister
	var was [16]listing.Digests
	sums := func(b int) (changed []store.HashRange) {
		alive := 0
		now, err := lister.DiffBucket(t.Context(), unkai.Bucket(b), &was[b], listing.BackupID{}, 0, func() error { alive++; return nil })
		if err != nil || alive == 0 && was[b].Values == nil {
			t.Fatalf("who waits was told %d times that it goes on: %v", alive, err)
		}
		was[b] = now.Digests
		return now.ChangedRanges
	}
	for b := range was {
		sums(b)
	}
	for i := range changes {
		set(i*all/changes, 1<<21)
	}
	space, again, found := lister.Topology().Space(), 0, 0
	for b := range was {
		ranges := sums(b)
		for i := range all {
			h := space.Hash([]byte(key(i)))
			if slices.ContainsFunc(ranges, func(r store.HashRange) bool { return r.First <= h && h <= r.Last }) {
				again++
				if i%(all/changes) == 0 {
					found++
				}
			}
		}
		if r := sums(b); r != nil {
			t.Errorf("bucket %d: %v is listed again, and nothing has changed", b, r)
		}
	}
	if found != changes || again > 5*changes {
		t.Errorf("%d of %d changes are found, among %d keys", found, changes, again)
	}
}

// repair makes all replicas hold the same.
func (w *world) repair() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var all sync.WaitGroup
	for _, n := range w.Nodes {
		n.DropsReplicaCalls.Store(false)
		all.Go(func() { n.Run(ctx) })
	}
	for w.DifferingBuckets() > 0 {
		time.Sleep(time.Second)
	}
	cancel()
	all.Wait()
}

// Part of the hashes tells how many keys there are: it is wrong by more than twice what it says
// once in 15,000 times, and by four times that never.
func TestCount(t *testing.T) {
	c := nodetest.New(t, 3, 16)
	const all = 15_000
	for i := range all {
		for _, n := range c.Nodes[:2] {
			c.Accept(t, n, fmt.Sprint("key", i), "value", 1<<20)
		}
	}
	n, err := c.Nodes[2].Lister.EstimateCount(t.Context(), [][]byte{[]byte("key")})
	if err != nil || n.Within > all/20 || max(n.Keys-all, all-n.Keys) > 4*n.Within {
		t.Errorf("%d keys are counted as %+v, %v", all, n, err)
	}
	if n, err = c.Nodes[2].Lister.EstimateCount(t.Context(), [][]byte{[]byte("key77")}); err != nil || n != (unkai.Count{Keys: 111}) {
		t.Errorf("111 keys are counted as %+v, %v", n, err)
	}
}
