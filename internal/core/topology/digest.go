package topology

import (
	"hash/fnv"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Nodes compare digests to check that they have the same topology, and a decoder uses the digest to verify its
// result. The digest combines a hash of the head with one hash per bucket.

// Digest returns a checksum of the entire sealed topology. Topologies with the same epoch and
// digest are identical.
func (v *View) Digest() uint64 { return v.digest }

func hashHead(head []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(head) // It never fails.
	return h.Sum64()
}

// bucketDigest returns one bucket's contribution to the digest. Contributions are summed, so that
// the digest can be updated incrementally. The multiplier is 2^64 divided by the golden ratio. It
// spreads the bucket numbers, so that equal sets contribute differently in different buckets.
func bucketDigest(b int, setHash uint64) uint64 {
	return wire.Mix64(setHash + uint64(b)*0x9e3779b97f4a7c15)
}

func (s *ReplicaSet) hash() uint64 {
	h := hashCombine(0, uint64(s.Epoch))
	for _, list := range [...][]kv.Seat{s.Replicas, s.Joining, s.Leaving, s.Queued, s.PendingDelete} {
		h = hashCombine(h, uint64(len(list)))
		for _, seat := range list {
			h = hashCombine(h, uint64(seat))
		}
	}
	return wire.Mix64(h)
}

// hashCombine mixes n into h. It is a bijection in each argument, because the multiplier is odd. Digests
// are stored and sent, so the function must never change.
func hashCombine(h, n uint64) uint64 {
	h = (h ^ n) * 0x9fb21c651e98df25
	return h ^ h>>32
}

func (s *ReplicaSet) seatLists() [5]*[]kv.Seat {
	return [...]*[]kv.Seat{&s.Replicas, &s.Joining, &s.Leaving, &s.Queued, &s.PendingDelete}
}

func (s *ReplicaSet) equal(o *ReplicaSet) bool {
	return s.Epoch == o.Epoch && slices.Equal(s.Replicas, o.Replicas) && slices.Equal(s.Joining, o.Joining) &&
		slices.Equal(s.Leaving, o.Leaving) && slices.Equal(s.Queued, o.Queued) &&
		slices.Equal(s.PendingDelete, o.PendingDelete)
}

// changedBuckets returns the buckets whose replica sets differ from base, which must have the same
// length.
func (p *Placement) changedBuckets(base []ReplicaSet) (out []kv.Bucket) {
	for b := range p.ReplicaSets {
		if !p.ReplicaSets[b].equal(&base[b]) {
			out = append(out, kv.Bucket(b))
		}
	}
	return out
}
