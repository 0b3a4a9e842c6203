package limits

import (
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/peers"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// Each eviction leaves a tombstone, and tombstones cannot be purged while a node is down. A cache would then fill the
// store, however small it is. Only a new key adds a record, so a cache with too many tombstones accepts no new keys.

// minTombstoneDivisor gives the part of the store that the caches' tombstones may always take together. It lets a
// small, busy cache outlast a restart.
const minTombstoneDivisor = 20

// updateTombstoneFloor divides that part equally among the caches. A store without a limit has no other keys to protect.
func (l *Limiter) updateTombstoneFloor(stats *store.Stats, caches int) {
	floor := int64(unlimited)
	if stats.LimitBytes > 0 {
		floor = stats.LimitBytes / minTombstoneDivisor / int64(caches)
	}
	l.tombstoneFloor.Store(floor)
}

// checkTombstones returns an error if a write would add a record to a cache that has too many tombstones.
func (l *Limiter) checkTombstones(top *topology.View, ns *topology.Namespace, key []byte) error {
	local := l.cfg.NamespaceBytes(ns.Prefix)
	allowed := max(local.Bytes, shareOf(top, ns, local))
	if local.TombstoneBytes <= allowed || local.TombstoneBytes <= l.tombstoneFloor.Load() {
		return nil
	}
	view := l.cfg.Peers.Load()
	if !slices.ContainsFunc(view.Peers(), func(p peers.Peer) bool { return !view.Responds(p.ID) }) {
		return nil
	}
	var placement unkai.Placement
	bucket := top.LocateKey(key, &placement).Bucket
	found, err := l.cfg.Engine.Head(bucket, placement.Hash, key)
	if err != nil || found.Record.Ballot != 0 {
		return err
	}
	return tombstonesError{ns}
}

// tombstonesError matches store.ErrFull, like namespaceFullError.
type tombstonesError struct{ ns *topology.Namespace }

func (e tombstonesError) Error() string {
	return fmt.Sprintf("namespace %q is full of tombstones, which cannot be purged while a node is down; "+
		"start or replace that node, or flush the cache", e.ns.Prefix)
}

func (tombstonesError) Unwrap() error { return store.ErrFull }

// IsQuota tells the dispatcher that freeing space in the store does not help.
func (tombstonesError) IsQuota() bool { return true }

// MemcacheText returns memcached's message for a full store.
func (tombstonesError) MemcacheText() string { return "out of memory storing object" }
