package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"unkai"
)

// BlockReason says why a tombstone may not be forgotten yet.
type BlockReason uint8

// The reasons.
const (
	NotBlocked            BlockReason = iota // it may be
	BlockedByMigration                       // its bucket is on its way, or just was
	BlockedByUnreachable                     // a replica is away
	BlockedByUnresponsive                    // a replica is there, and did not answer
	BlockedByStaleReplica                    // a replica may hold something older, which repair will find
	BlockedByLostReplica                     // a replica was lost, and nobody has its place yet
	BlockedUntilSweep                        // what it waited for is over: the next sweep will see
)

// PurgeBlocker is why a tombstone may not be forgotten, and by which node.
type PurgeBlocker struct {
	Reason BlockReason
	Node   unkai.NodeID // 0: by none in particular
}

// BlockedTombstones are tombstones that wait for the same.
type BlockedTombstones struct {
	PurgeBlocker
	Items int64
	Bytes int64 // of their keys and records
}

// waiting keeps what the last sweep of each bucket could not forget. The zero value
// is ready; it is bounded by the buckets and the replicas of each.
type waiting struct {
	mu      sync.Mutex
	buckets map[unkai.Bucket]map[PurgeBlocker]BlockedTombstones
}

func (w *waiting) set(b unkai.Bucket, kept map[PurgeBlocker]BlockedTombstones) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(kept) == 0 {
		delete(w.buckets, b)
		return
	}
	if w.buckets == nil {
		w.buckets = map[unkai.Bucket]map[PurgeBlocker]BlockedTombstones{}
	}
	w.buckets[b] = kept
}

// BlockedTombstones are the tombstones that the last sweeps could not forget, by what they wait
// for, most first.
func (s *Sweeper) BlockedTombstones() []BlockedTombstones {
	all := map[PurgeBlocker]BlockedTombstones{}
	s.waiting.mu.Lock()
	for b, kept := range s.waiting.buckets {
		for hold, w := range kept {
			if s.ended(b, hold) {
				hold = PurgeBlocker{Reason: BlockedUntilSweep}
			}
			count(all, hold, w.Items, w.Bytes)
		}
	}
	s.waiting.mu.Unlock()
	return slices.SortedFunc(maps.Values(all), func(a, b BlockedTombstones) int {
		return cmp.Or(cmp.Compare(b.Items, a.Items), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Node, b.Node))
	})
}

// over reports whether something that a bucket's tombstones waited for is over.
func (s *Sweeper) over(b unkai.Bucket) bool {
	s.waiting.mu.Lock()
	defer s.waiting.mu.Unlock()
	for hold := range s.waiting.buckets[b] {
		if s.ended(b, hold) {
			return true
		}
	}
	return false
}

// ended reports whether a reason not to forget tombstones of a bucket is one no more.
func (s *Sweeper) ended(b unkai.Bucket, h PurgeBlocker) bool {
	route := s.Replica.topology().Route(b)
	member := slices.Contains(route.Members, h.Node)
	switch h.Reason {
	case BlockedByUnreachable:
		return !member || s.Alive == nil || s.Alive(h.Node)
	case BlockedByMigration:
		return !route.Migrating
	default: // nodes may differ for long: it is the one that lacks something who looks
		return !member
	}
}

func count(to map[PurgeBlocker]BlockedTombstones, h PurgeBlocker, items, bytes int64) {
	w := to[h]
	to[h] = BlockedTombstones{h, w.Items + items, w.Bytes + bytes}
}
