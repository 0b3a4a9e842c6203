// Package merkle implements the Merkle tree that anti-entropy repair uses to compare two replicas
// of a bucket without reading every record.
//
// A leaf is the sum of its records' digests, modulo 2^64. The bits of a key's hash that follow the
// bucket number select the leaf. An inner node is the sum of its two children. An update therefore
// costs two additions, updates commute, and trees of different depths can be compared at the
// smaller depth.
package merkle

import (
	"math/bits"

	"unkai/internal/core/kv"
)

// Limits on the depth of a tree. A tree of depth d has 2^d leaves.
// The leaves take 64 bytes at MinDepth and 8 MiB at MaxDepth. If a bucket outgrows MaxDepth, each leaf covers
// more records.
const (
	MinDepth = 3
	MaxDepth = 20
)

// minRecordsPerLeaf is the minimum average number of records per 8-byte leaf when DepthFor exceeds MinDepth.
// That is at most 1.6 bytes per record. A tree that has lost records can use twice as much, because
// TargetDepth tolerates one extra level.
const minRecordsPerLeaf = 5

// DepthFor returns the tree depth for the given number of records.
func DepthFor(records int64) int {
	if records < minRecordsPerLeaf<<MinDepth {
		return MinDepth
	}
	return min(bits.Len64(uint64(records/minRecordsPerLeaf))-1, MaxDepth)
}

// RecordDigest returns the digest of a record, given its key's hash and its ballot. The two
// identify the record, because a key never reuses a ballot. For an always-writable key, callers pass
// causal.Record.Digest as the ballot.
func RecordDigest(hash uint64, b kv.Ballot) uint64 {
	// Spread the ballot, and then apply the SplitMix64 finalizer. Nodes compare the results, so they must not change.
	h := bits.RotateLeft64(uint64(b)*0x9e3779b97f4a7c15, 32) ^ hash
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// Tree is the Merkle tree of one bucket. Create it with New.
type Tree struct {
	leaves     []uint64
	root       uint64 // The sum of the leaves
	records    int64
	bucketBits uint8 // leading hash bits that hold the bucket number
	depth      uint8
}

// New returns an empty tree. The first bucketBits bits of a key's hash are the bucket number.
func New(bucketBits uint, depth int) *Tree {
	return &Tree{bucketBits: uint8(bucketBits), depth: uint8(depth), leaves: make([]uint64, 1<<depth)}
}

// FromLeaves returns the tree with the given leaves, which it keeps. Their number must be a power
// of two.
func FromLeaves(bucketBits uint, leaves []uint64, records int64) *Tree {
	t := &Tree{
		bucketBits: uint8(bucketBits),
		depth:      uint8(bits.TrailingZeros(uint(len(leaves)))),
		leaves:     leaves,
		records:    records,
	}
	for _, leaf := range leaves {
		t.root += leaf
	}
	return t
}

// Leaves returns the digests of the leaves. The caller must not modify them.
func (t *Tree) Leaves() []uint64 { return t.leaves }

// Depth returns the level of the leaves.
func (t *Tree) Depth() int { return int(t.depth) }

// Records returns the number of records in the tree.
func (t *Tree) Records() int64 { return t.records }

// Root returns the root digest.
func (t *Tree) Root() uint64 { return t.root }

// NodeIndex returns the index of the node that covers hash at a level. The root is at level 0.
func (t *Tree) NodeIndex(hash uint64, level int) uint32 {
	return NodeIndex(hash, uint(t.bucketBits), level)
}

// NodeIndex is like Tree.NodeIndex but does not need a tree.
func NodeIndex(hash uint64, bucketBits uint, level int) uint32 {
	return uint32(hash << bucketBits >> 1 >> (63 - level))
}

// HashRange returns the first and last hash that a node of a bucket's tree covers.
func HashRange(bucket uint64, bucketBits uint, level int, node uint32) (first, last uint64) {
	shift := 64 - int(bucketBits) - level
	first = bucket<<(63-bucketBits)<<1 | uint64(node)<<shift
	return first, first | (1<<shift - 1)
}

// Update records that a key's ballot changed from old to next. Ballot 0 means no record.
func (t *Tree) Update(hash uint64, old, next kv.Ballot) {
	var d uint64 // The change in the digests
	if old != 0 {
		d -= RecordDigest(hash, old)
		t.records--
	}
	if next != 0 {
		d += RecordDigest(hash, next)
		t.records++
	}
	t.leaves[t.NodeIndex(hash, int(t.depth))] += d
	t.root += d
}

// Merge adds the records of other, which must have the same depth.
func (t *Tree) Merge(other *Tree) {
	for i, s := range other.leaves {
		t.leaves[i] += s
	}
	t.root += other.root
	t.records += other.records
}

// Digest returns the digest of a node. level must not exceed the tree's depth.
func (t *Tree) Digest(level int, node uint32) (sum uint64) {
	if level == 0 {
		return t.root
	}
	shift := int(t.depth) - level
	for _, s := range t.leaves[node<<shift : (node+1)<<shift] {
		sum += s
	}
	return sum
}

// Shrink reduces the tree to a smaller depth.
func (t *Tree) Shrink(depth int) {
	leaves := make([]uint64, 1<<depth)
	for i := range leaves {
		leaves[i] = t.Digest(depth, uint32(i))
	}
	t.leaves, t.depth = leaves, uint8(depth)
}

// TargetDepth returns the current depth, unless it is too small for the record count or large
// enough to waste memory. Growing requires a rebuild, but shrinking needs only Shrink.
func (t *Tree) TargetDepth() int {
	want := DepthFor(t.records)
	if want > t.Depth() || want < t.Depth()-1 {
		return want
	}
	return t.Depth()
}
