package listing_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/query/listing"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
)

// A copy stays complete if only the ranges whose digests changed are listed again.
func TestChangedRangesCoverAllChanges(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 2)), model: map[string]modelValue{}}
				for range 400 {
					w.writeRandomKey()
				}
				w.RebuildTrees(t)
				prev := make([]listing.Digests, 16)
				copied := map[string]string{}
				hashes := map[string]uint64{}
				for round := range 12 {
					if round == 9 { // From here on there are no writes, and the replicas agree
						w.repairAll()
					}
					ranges := 0
					for b := range prev {
						l := w.Nodes[w.rng.IntN(3)].Lister
						diff, err := l.DiffBucket(t.Context(), unkai.Bucket(b), &prev[b], listing.BackupID{}, 0, func() error { return nil })
						current := diff.Digests
						if seed == 0 { // Also test coarser digests
							current, err = l.FetchDigests(t.Context(), unkai.Bucket(b), w.rng.IntN(8))
						}
						if err != nil {
							t.Fatal(err)
						}
						for _, r := range current.ChangedSince(&prev[b]) {
							ranges++
							maps.DeleteFunc(copied, func(key, _ string) bool { return hashes[key] >= r.First && hashes[key] <= r.Last })
							for _, entry := range w.listAll(unkai.List{First: r.First, Last: r.Last, Values: true}, func() {}) {
								copied[string(entry.Key)], hashes[string(entry.Key)] = string(entry.Item.Value), entry.Hash
							}
						}
						prev[b] = current
					}
					for key := range w.model {
						if want := w.liveValue(key).value; copied[key] != want {
							t.Errorf("round %d: the copy of %q is %q, want %q", round, key, copied[key], want)
						}
					}
					switch {
					case round == 11 && ranges > 0:
						t.Errorf("got %d changed ranges without any write, want 0", ranges)
					case round < 9:
						if w.rng.IntN(3) == 0 {
							w.dropWritesOnRandomReplica()
						}
						for range w.rng.IntN(10) {
							w.writeRandomKey()
						}
					}
				}
			})
		})
	}
}

// BucketDiff.Keys equals a listing of the changed ranges, also with expiration, always-writable
// keys and stale replicas.
func TestDiffBucketKeysMatchListing(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 5)), model: map[string]modelValue{}}
				if seed%2 == 1 {
					w.addEventualNamespace("c:")
				}
				for range 400 {
					w.writeRandomKey()
				}
				w.repairAll()
				w.RebuildTrees(t)
				var prev [16]listing.Digests
				withKeys, keys := 0, 0
				for range 12 {
					for b := range prev {
						byteLimit := w.rng.IntN(3) * 500 // Sometimes too small
						current, err := w.Nodes[w.rng.IntN(3)].Lister.DiffBucket(t.Context(), unkai.Bucket(b), &prev[b], listing.BackupID{}, byteLimit, func() error { return nil })
						if err != nil {
							t.Fatal(err)
						}
						prev[b] = current.Digests
						if !current.HasKeys {
							continue
						}
						withKeys++
						for _, r := range current.ChangedRanges {
							list := w.listAll(unkai.List{First: r.First, Last: r.Last, Values: true, Siblings: true}, func() {})
							have := slices.DeleteFunc(slices.Clone(current.Keys), func(k unkai.Listed) bool { return k.Hash < r.First || k.Hash > r.Last })
							if fmt.Sprint(have) != fmt.Sprint(list) {
								t.Errorf("bucket %d: got keys %v, want %v", b, have, list)
							}
							keys += len(have)
						}
					}
					w.Now.Add(int64(w.rng.IntN(30)))
					w.dropWritesOnRandomReplica()
					for range w.rng.IntN(20) {
						w.writeRandomKey()
					}
				}
				if withKeys < 20 || keys < 20 {
					t.Errorf("got %d diffs with %d keys in total, want at least 20 of each", withKeys, keys)
				}
			})
		})
	}
}

// Each digest covers few keys, so few unchanged keys are listed again.
func TestChangedRangesContainFewUnchangedKeys(t *testing.T) {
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
	var prev [16]listing.Digests
	diffBucket := func(b int) (changed []store.HashRange) {
		keepAlives := 0
		current, err := lister.DiffBucket(t.Context(), unkai.Bucket(b), &prev[b], listing.BackupID{}, 0, func() error { keepAlives++; return nil })
		if err != nil || keepAlives == 0 && prev[b].Values == nil {
			t.Fatalf("got %d keep-alive calls; error: %v", keepAlives, err)
		}
		prev[b] = current.Digests
		return current.ChangedRanges
	}
	for b := range prev {
		diffBucket(b)
	}
	for i := range changes {
		set(i*all/changes, 1<<21)
	}
	space, relisted, found := lister.Topology().Space(), 0, 0
	hashes := make([]uint64, all)
	for i := range hashes {
		hashes[i] = space.Hash([]byte(key(i)))
	}
	for b := range prev {
		ranges := diffBucket(b)
		for i, h := range hashes {
			if slices.ContainsFunc(ranges, func(r store.HashRange) bool { return r.First <= h && h <= r.Last }) {
				relisted++
				if i%(all/changes) == 0 {
					found++
				}
			}
		}
		if r := diffBucket(b); r != nil {
			t.Errorf("bucket %d: got changed ranges %v without any write", b, r)
		}
	}
	if found != changes || relisted > 5*changes {
		t.Errorf("%d of %d changes are found, among %d keys", found, changes, relisted)
	}
}

// repairAll runs anti-entropy repair until all replicas agree.
func (w *modelCluster) repairAll() {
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

// The estimate's error exceeds twice its stated margin once in 15,000 runs, and practically never
// exceeds four times the margin.
func TestEstimateCount(t *testing.T) {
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

// countingThrottle counts the bytes that scans read, and never blocks.
type countingThrottle struct{ bytes atomic.Int64 }

func (c *countingThrottle) Wait(_ context.Context, bytes int) error {
	c.bytes.Add(int64(bytes))
	return nil
}
func (*countingThrottle) RecordResponse(time.Duration, bool) {}
func (*countingThrottle) Refund(int)                         {}

// The caller lists the keys that exceed the byte limit, so a backup would read their values twice.
func TestDigestsOfLargeBucketReadNoValues(t *testing.T) {
	const buckets, keys, valueSize = 16, 100, 10_000
	c := nodetest.New(t, 1, buckets)
	node := c.Nodes[0]
	for i := range keys {
		c.Accept(t, node, fmt.Sprint("key", i), strings.Repeat("v", valueSize), 1<<20)
	}
	c.RebuildTrees(t)
	var throttle countingThrottle
	node.Throttle = &throttle
	diffBucket := func(b unkai.Bucket, prev *listing.Digests) listing.BucketDiff {
		diff, err := node.Lister.DiffBucket(t.Context(), b, prev, listing.BackupID{}, 2*valueSize, func() error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		return diff
	}
	for b := range unkai.Bucket(buckets) {
		first := diffBucket(b, new(listing.Digests))
		if second := diffBucket(b, &first.Digests); len(second.ChangedRanges) > 0 {
			t.Errorf("bucket %d has changed without a write: %v", b, second.ChangedRanges)
		}
	}
	if read := throttle.bytes.Load(); read == 0 || read > keys*valueSize/10 {
		t.Errorf("the scans have read %d bytes for %d bytes of values", read, keys*valueSize)
	}
}

// One replica returns the values. The other replicas of the quorum must not request them from their stores.
func TestListingRequestsEachValueOnce(t *testing.T) {
	const keys, valueSize = 100, 10_000
	c := nodetest.New(t, 3, 16)
	var throttle countingThrottle
	for _, node := range c.Nodes {
		node.Throttle = &throttle
		for i := range keys {
			c.Accept(t, node, fmt.Sprint("key", i), strings.Repeat("v", valueSize), 1<<20)
		}
	}
	page, err := c.Nodes[0].Lister.ListPage(t.Context(), &unkai.List{Values: true, Bytes: 10 * keys * valueSize})
	if err != nil || len(page.Keys) != keys {
		t.Fatalf("got %d keys and %v, want %d keys", len(page.Keys), err, keys)
	}
	for _, k := range page.Keys {
		if len(k.Item.Value) != valueSize || k.Size != valueSize {
			t.Errorf("%s has %d bytes and the size %d, want %d", k.Key, len(k.Item.Value), k.Size, valueSize)
		}
	}
	if read := throttle.bytes.Load(); read > keys*valueSize*11/10 {
		t.Errorf("the scans have read %d bytes for %d bytes of values", read, keys*valueSize)
	}
}
