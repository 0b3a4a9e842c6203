package limits

import (
	"fmt"
	"slices"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// Each eviction leaves a tombstone, and tombstones cannot be purged while a node is down. Even a small cache would then
// fill the store. Only a new key adds a record, so a cache with too many tombstones accepts no new keys.

// maxTombstoneFloor is what the caches' tombstones may always take together, if the store has the space. It lets a
// small, busy cache outlast the restart of a node.
const maxTombstoneFloor = 1 << 30

// updateTombstoneFloor divides maxTombstoneFloor equally among the caches. If half of the store's free space is less,
// it divides that instead.
func (l *Limiter) updateTombstoneFloor(stats *store.Stats, caches int) {
	floor := int64(maxTombstoneFloor)
	if stats.LimitBytes > 0 {
		floor = min(floor, (stats.LimitBytes-stats.UsedBytes)/2)
	}
	l.tombstoneFloor.Store(floor / int64(caches))
}

// checkTombstones returns an error if a write would add a record to a cache that has too many tombstones. They may take
// as much space as the largest of the cache's local data, this node's share of its limit, and the floor. Beyond that, a
// write fails only if its key has no record yet and a missing node blocks the key's purges.
func (l *Limiter) checkTombstones(top *topology.View, ns *topology.Namespace, key []byte) error {
	local := l.cfg.NamespaceBytes(ns.Prefix)
	allowed := max(local.Bytes+local.UncountedBytes, shareOf(top, ns, local), l.tombstoneFloor.Load())
	if local.TombstoneBytes <= allowed {
		return nil
	}
	var placement kv.Placement
	record := key
	if ns.HashTags && !hashtag.IsGroupName(key, len(ns.Prefix)) {
		record = top.RecordOf(key)
	}
	place := top.LocateKey(record, &placement)
	if !l.isPurgeBlocked(place) {
		return nil
	}
	found, err := l.cfg.Engine.Head(place.Bucket, placement.Hash, record)
	if err != nil || found.Record.Ballot != 0 {
		return err
	}
	return tombstonesError{ns}
}

// isPurgeBlocked reports whether a node is missing that must confirm the purge of a key. For an always-writable key,
// that is every node. A member with ID 0 is a retired seat, whose node was removed or has lost its data.
func (l *Limiter) isPurgeBlocked(place topology.Place) bool {
	view := l.cfg.Peers.Load()
	isMissing := func(id kv.NodeID) bool { return id == 0 || !view.Responds(id) }
	if place.IsEventual && slices.ContainsFunc(view.Peers(), func(p nodestate.Peer) bool { return isMissing(p.ID) }) {
		return true
	}
	return slices.ContainsFunc(place.Route.Members, isMissing)
}

// tombstonesError matches store.ErrFull, like namespaceFullError.
type tombstonesError struct{ ns *topology.Namespace }

func (e tombstonesError) Error() string {
	return fmt.Sprintf("namespace %q is full of tombstones, which cannot be purged while a node is down; "+
		"start or replace that node", e.ns.Prefix)
}

func (tombstonesError) Unwrap() error { return store.ErrFull }

func (tombstonesError) Is(target error) bool { return target == store.ErrTooManyTombstones }

// IsQuota tells the dispatcher that freeing space in the store does not help.
func (tombstonesError) IsQuota() bool { return true }

// MemcacheText returns memcached's message for a full store.
func (tombstonesError) MemcacheText() string { return "out of memory storing object" }
