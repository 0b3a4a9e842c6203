// Package ring maps keys to buckets (Space) and buckets to nodes (PlaceBuckets). Both mappings are
// deterministic, so all nodes compute the same result.
//
// [Placement] defines a bucket's primary. PlaceBuckets gives each node a quota of replicas (quota.go), and keeps the
// moves from the old placement few (minimize_moves.go). [PickCoordinator] orders a key's coordinators.
package ring

import (
	"math/bits"

	"github.com/zeebo/xxh3"

	"unkai/internal/core/kv"
)

// Space is a cluster's seeded 64-bit hash space, divided into a power-of-two number of buckets. The
// seed, the bucket count and the hash function must never change, because stored data and peers
// depend on them. The zero Space is not usable.
type Space struct {
	seed  uint64
	shift uint
}

// Bounds on the number of buckets in a cluster. A kv.Bucket has 16 bits.
const (
	MinBuckets = 16
	MaxBuckets = 65536
)

// IsValidBucketCount reports whether a cluster may have n buckets.
func IsValidBucketCount(n int) bool {
	return n >= MinBuckets && n <= MaxBuckets && n&(n-1) == 0
}

// NewSpace returns a hash space. buckets must satisfy IsValidBucketCount.
func NewSpace(seed uint64, buckets int) Space {
	return Space{seed: seed, shift: uint(64 - bits.TrailingZeros(uint(buckets)))}
}

// Hash returns the hash of key.
func (s Space) Hash(key []byte) uint64 { return xxh3.HashSeed(key, s.seed) }

// Digest returns a hash of data that is the same in every cluster. Nodes and backups compare values by it.
func Digest(data []byte) uint64 { return xxh3.Hash(data) }

// Bucket returns the bucket of a hash, which is given by its upper bits.
func (s Space) Bucket(hash uint64) kv.Bucket { return kv.Bucket(hash >> s.shift) }

// FirstHash returns the lowest hash in bucket b.
func (s Space) FirstHash(b kv.Bucket) uint64 { return uint64(b) << s.shift }

// LastHash returns the highest hash in bucket b.
func (s Space) LastHash(b kv.Bucket) uint64 { return (uint64(b)+1)<<s.shift - 1 }
