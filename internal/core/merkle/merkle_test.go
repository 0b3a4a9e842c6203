package merkle_test

import (
	"math/rand/v2"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
)

const bucketBits = 4

func randomHash(r *rand.Rand) uint64 { return 5<<(64-bucketBits) | r.Uint64()>>bucketBits }

func TestIncrementalUpdatesMatchRebuild(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	ballots := map[uint64]kv.Ballot{}
	var hashes []uint64
	tree := merkle.New(bucketBits, 8)
	for range 20_000 {
		h := randomHash(r)
		if len(hashes) > 0 && r.IntN(2) == 0 {
			h = hashes[r.IntN(len(hashes))]
		} else {
			hashes = append(hashes, h)
		}
		next := kv.Ballot(r.Uint64N(4) * r.Uint64())
		tree.Update(h, ballots[h], next)
		ballots[h] = next
	}
	for depth := merkle.MinDepth; depth <= 10; depth++ {
		rebuilt, second := merkle.New(bucketBits, depth), merkle.New(bucketBits, depth)
		for i, h := range hashes {
			part := rebuilt
			if i%3 == 0 {
				part = second
			}
			part.Update(h, 0, ballots[h])
		}
		rebuilt.Merge(second)
		if rebuilt.Root() != tree.Root() || rebuilt.Records() != tree.Records() {
			t.Fatalf("depth %d: %d records and root %x, want %d and %x", depth, rebuilt.Records(), rebuilt.Root(), tree.Records(), tree.Root())
		}
		for level := 0; level <= min(depth, tree.Depth()); level++ {
			for node := range uint32(1) << level {
				if rebuilt.Digest(level, node) != tree.Digest(level, node) {
					t.Fatalf("depth %d: level %d, node %d differs", depth, level, node)
				}
			}
		}
		if depth < tree.Depth() {
			shrunk := merkle.New(bucketBits, tree.Depth())
			shrunk.Merge(tree)
			shrunk.Shrink(depth)
			for node := range uint32(1) << depth {
				if shrunk.Digest(depth, node) != rebuilt.Digest(depth, node) {
					t.Fatalf("shrunk to depth %d: node %d differs", depth, node)
				}
			}
		}
	}
}

func TestDifferenceAffectsOnlyItsPath(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	a, b := merkle.New(bucketBits, 9), merkle.New(bucketBits, 6)
	for range 5000 {
		h, v := randomHash(r), kv.Ballot(r.Uint64()|1)
		a.Update(h, 0, v)
		b.Update(h, 0, v)
	}
	h := randomHash(r)
	b.Update(h, 0, 77)
	for level := 0; level <= b.Depth(); level++ {
		for node := range uint32(1) << level {
			if differ := a.Digest(level, node) != b.Digest(level, node); differ != (node == a.NodeIndex(h, level)) {
				t.Fatalf("level %d, node %d: differs %v", level, node, differ)
			}
		}
	}
}

func TestRecordDigestsAreDistinct(t *testing.T) {
	seen := map[uint64]bool{}
	for h := range uint64(300) {
		for c := range uint64(300) {
			d := merkle.RecordDigest(h, kv.MakeBallot(c*kv.Stride, kv.Seat(1+c%3)))
			if seen[d] {
				t.Fatalf("hash %d, counter %d: seen before", h, c)
			}
			seen[d] = true
		}
	}
}

func TestDepthFollowsRecordCount(t *testing.T) {
	for records := int64(1); records < 10_000_000; records = records*5/4 + 1 {
		d := merkle.DepthFor(records)
		if bytes := int64(8) << d; d > merkle.MinDepth && 10*bytes > 16*records {
			t.Errorf("%d records: depth %d takes %d bytes", records, d, bytes)
		}
		if d < merkle.MaxDepth && records > 2*5<<d {
			t.Errorf("%d records: depth %d is too small", records, d)
		}
	}
	tree := merkle.New(bucketBits, 5)
	for i := range uint64(320) {
		if tree.TargetDepth() > 5 {
			t.Fatalf("grows at %d records", i)
		}
		tree.Update(5<<60|i<<40, 0, 1)
	}
	if tree.TargetDepth() != 6 {
		t.Errorf("320 records: depth %d", tree.TargetDepth())
	}
	for i := range uint64(320 - 40) {
		tree.Update(5<<60|i<<40, 1, 0)
	}
	if tree.TargetDepth() != 3 {
		t.Errorf("40 records: depth %d", tree.TargetDepth())
	}
}

func BenchmarkChange(b *testing.B) {
	tree := merkle.New(10, 8)
	r := rand.New(rand.NewPCG(1, 1))
	var hashes [1024]uint64
	for i := range hashes {
		hashes[i] = r.Uint64() >> 10
	}
	i := 0
	for b.Loop() {
		tree.Update(hashes[i&1023], 0, kv.Ballot(i))
		i++
	}
}

func TestHashRangeMatchesNodeIndex(t *testing.T) {
	for _, bits := range []uint{4, 10, 16} {
		for _, level := range []int{0, 1, 7, 16} {
			for _, bucket := range []uint64{0, 5, 1<<bits - 1} {
				for _, n := range []uint32{0, 1, 1<<level - 1} {
					if n >= 1<<level {
						continue
					}
					first, last := merkle.HashRange(bucket, bits, level, n)
					for _, hash := range []uint64{first, last, first + (last-first)/2} {
						if hash>>(64-bits) != bucket || merkle.NodeIndex(hash, bits, level) != n {
							t.Errorf("%d bucket bits, level %d: %x is not below node %d of bucket %d", bits, level, hash, n, bucket)
						}
					}
					for _, hash := range []uint64{first - 1, last + 1} {
						if hash>>(64-bits) == bucket && merkle.NodeIndex(hash, bits, level) == n {
							t.Errorf("%d bucket bits, level %d: %x is below node %d of bucket %d", bits, level, hash, n, bucket)
						}
					}
				}
			}
		}
	}
}
