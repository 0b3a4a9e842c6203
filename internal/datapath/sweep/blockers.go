package sweep

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"unkai/internal/core/kv"
)

// This file records why the other replicas did not confirm the purge of a tombstone. The status reports the
// reasons, and the sweeper tries a bucket again sooner once a reason has cleared.

// BlockReason is the reason why a tombstone cannot be purged yet.
type BlockReason uint8

// Block reasons.
const (
	NotBlocked            BlockReason = iota // The tombstone can be purged
	BlockedByMigration                       // The bucket is migrating, or just was
	BlockedByUnreachable                     // A replica is unreachable
	BlockedByUnresponsive                    // A reachable replica did not respond
	BlockedByStaleReplica                    // A replica may hold an older record, which repair will find
	BlockedByLostReplica                     // A lost replica has not been replaced yet
	BlockedUntilSweep                        // The blocker has cleared; the next sweep checks again
	BlockedByDataLoss                        // The merge of a backup may need the tombstone
	BlockedByLaterRecord                     // A replica has a later record, and none has an older one
)

// PurgeBlocker identifies the reason and the node that block a purge.
type PurgeBlocker struct {
	Reason BlockReason
	Node   kv.NodeID // 0 if no specific node
}

// BlockedTombstones counts the tombstones that have the same blocker.
type BlockedTombstones struct {
	PurgeBlocker
	Items int64
	Bytes int64 // Size of keys and records
}

// blockedByBucket holds the tombstone counts that each bucket's last sweep could not purge. The
// zero value is ready to use. Its size is bounded by the number of buckets and replicas.
type blockedByBucket struct {
	mu      sync.Mutex
	buckets map[kv.Bucket]map[PurgeBlocker]BlockedTombstones
}

func (w *blockedByBucket) setBucket(b kv.Bucket, blocked map[PurgeBlocker]BlockedTombstones) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(blocked) == 0 {
		delete(w.buckets, b)
		return
	}
	if w.buckets == nil {
		w.buckets = map[kv.Bucket]map[PurgeBlocker]BlockedTombstones{}
	}
	w.buckets[b] = blocked
}

// BlockedTombstones returns the tombstones that the last sweeps could not purge, counted by
// blocker, highest count first.
func (s *Sweeper) BlockedTombstones() []BlockedTombstones {
	all := map[PurgeBlocker]BlockedTombstones{}
	s.blocked.mu.Lock()
	for b, blocked := range s.blocked.buckets {
		for blocker, w := range blocked {
			if s.isCleared(b, blocker) {
				blocker = PurgeBlocker{Reason: BlockedUntilSweep}
			}
			addBlocked(all, blocker, w.Items, w.Bytes)
		}
	}
	s.blocked.mu.Unlock()
	return slices.SortedFunc(maps.Values(all), func(a, b BlockedTombstones) int {
		return cmp.Or(cmp.Compare(b.Items, a.Items), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Node, b.Node))
	})
}

// hasClearedBlocker reports whether any blocker from a bucket's last sweep has cleared.
func (s *Sweeper) hasClearedBlocker(b kv.Bucket) bool {
	s.blocked.mu.Lock()
	defer s.blocked.mu.Unlock()
	for blocker := range s.blocked.buckets[b] {
		if s.isCleared(b, blocker) {
			return true
		}
	}
	return false
}

// isCleared reports whether the cause of a blocker no longer exists.
func (s *Sweeper) isCleared(b kv.Bucket, blocker PurgeBlocker) bool {
	route := s.Schedule.topology().Route(b)
	// A lost replica is node 0 in both the blocker and the route, until it is replaced.
	member := slices.Contains(route.Members, blocker.Node)
	switch blocker.Reason {
	case BlockedByUnreachable:
		return !member || s.Peers.Load().Responds(blocker.Node)
	case BlockedByMigration:
		return !route.Migrating
	case BlockedByDataLoss:
		return !s.Schedule.topology().DataLoss.RecordsDeletes(b)
	default:
		// The other blockers count until their node leaves the route, or the next sweep checks again. Replicas can
		// differ for a long time, because the stale one drives the repair.
		return !member
	}
}

func addBlocked(to map[PurgeBlocker]BlockedTombstones, blocker PurgeBlocker, items, bytes int64) {
	w := to[blocker]
	to[blocker] = BlockedTombstones{blocker, w.Items + items, w.Bytes + bytes}
}
