// Package distance chooses replicas by their measured round-trip time. It does not allocate.
//
// A choice has two steps. Nearest reduces the candidates to those that are about equally near.
// PickByHash or PickSuccessor then selects one of them, so that load is spread evenly. Candidates are
// masks over a list of node IDs, such as a route's members.
//
// A round trip of 0 means unknown. Such a node counts as near, so that it receives requests and is
// measured. Distances affect only latency and load, never correctness.
package distance

import (
	"math"
	"math/bits"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
)

// Duration is a time in nanoseconds. Callers pass a time.Duration, which core packages cannot import.
type Duration interface{ ~int64 }

const millisecond = 1_000_000

// minTolerance is the smallest difference between round trips that matters. It covers the noise of
// measurements in a loaded data center.
const minTolerance = 3 * millisecond

// IsSimilar reports whether roundTrip exceeds nearest by at most 3 ms or 10%, whichever is more.
// IsSimilar(0, roundTrip) reports whether a node is in the caller's data center.
func IsSimilar[D Duration](nearest, roundTrip D) bool {
	return roundTrip <= nearest+max(minTolerance, nearest/10)
}

// Nearest returns the candidates whose round trip is similar to the shortest one. The result is
// empty only if candidates is. It calls roundTrip at most once per candidate.
func Nearest[D Duration](ids []kv.NodeID, candidates quorum.Mask, roundTrip func(kv.NodeID) D) quorum.Mask {
	if candidates.Count() <= 1 {
		return candidates
	}
	var trips [64]D
	shortest, longest := D(math.MaxInt64), D(0)
	for m := candidates; m != 0; m &= m - 1 {
		i := first(m)
		trips[i] = roundTrip(ids[i])
		shortest = min(shortest, trips[i])
		longest = max(longest, trips[i])
	}
	if IsSimilar(shortest, longest) {
		return candidates
	}
	var nearest quorum.Mask
	for m := candidates; m != 0; m &= m - 1 {
		if i := first(m); IsSimilar(shortest, trips[i]) {
			nearest = nearest.With(i)
		}
	}
	return nearest
}

// Farthest returns the longest round trip to any of the candidates.
func Farthest[D Duration](ids []kv.NodeID, candidates quorum.Mask, roundTrip func(kv.NodeID) D) (longest D) {
	for m := candidates; m != 0; m &= m - 1 {
		longest = max(longest, roundTrip(ids[first(m)]))
	}
	return longest
}

// PickByHash returns the index of one candidate, or -1 if there is none. Keys are spread evenly over
// the candidates, and a key's hash always selects the same one.
func PickByHash(candidates quorum.Mask, hash uint64) int {
	if candidates == 0 {
		return -1
	}
	// Mix the hash, because all keys of a bucket share some of its bits.
	skip, _ := bits.Mul64(hash*0x9e3779b97f4a7c15, uint64(candidates.Count()))
	for ; skip > 0; skip-- {
		candidates &= candidates - 1
	}
	return first(candidates)
}

// PickSuccessor returns the index of the candidate whose ID follows self, wrapping around, or -1 if
// there is none. A replica that picks its successor sends to few peers, so its requests share
// messages. The load is even if all replicas of a bucket choose this way.
// The candidates must not include self.
func PickSuccessor(ids []kv.NodeID, candidates quorum.Mask, self kv.NodeID) int {
	next := -1
	for m := candidates; m != 0; m &= m - 1 {
		// The differences wrap around, so the successor has the smallest one.
		if i := first(m); next < 0 || ids[i]-self < ids[next]-self {
			next = i
		}
	}
	return next
}

// hedgeMargin allows for queueing and for a disk read at the replica.
const hedgeMargin = 25 * millisecond

// HedgeDelay returns how long to wait for a replica at the given distance before sending the request
// to another one.
func HedgeDelay[D Duration](roundTrip D) D {
	return roundTrip + roundTrip/4 + hedgeMargin
}

func first(m quorum.Mask) int { return bits.TrailingZeros64(uint64(m)) }
