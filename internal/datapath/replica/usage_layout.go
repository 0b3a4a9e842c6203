package replica

import (
	"encoding/binary"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// maxUsageCounters limits the counters of a node, one per bucket and namespace, to 96 MiB. Beyond
// this limit, only some of the buckets are sampled.
const maxUsageCounters = 2 << 20

// usageLayout defines what the usage counters count. Slot 0 counts the keys without a namespace,
// and slot i+1 those of top.Namespaces[i]. It is replaced when the prefixes or their consistency
// modes change, and after a flush. A new layout keeps the ledgers of the namespaces that the change has not affected.
type usageLayout struct {
	top *topology.View // The first topology that had this layout
	// stride selects the sample: a bucket is sampled if its number is a multiple of stride.
	stride  int
	ledgers []*ledger // By slot; empty without namespaces
}

// newLedger is a ledger that a layout has added, and the way to start its counters.
type newLedger struct {
	*ledger
	isEmpty bool    // A flush has removed all keys of the namespace
	source  *ledger // If not nil, it counted the same keys before some of them were flushed
	// isHidden means that the keys of source count as tombstones until the scan. A flush has hidden all or most of
	// them, and the store keeps their records if a node misses that flush.
	isHidden bool
}

// estimateCounter returns the value that stands in for a counter until its bucket has been scanned.
func (l *newLedger) estimateCounter(index int32) tally {
	if l.source == nil {
		return tally{}
	}
	old := l.source.counters[index].tally
	if l.isHidden {
		return tally{tombstoneBytes: max(old.tombstoneBytes+measureTombstones(old.Keys, old.keyBytes), 0)}
	}
	return old
}

// newUsageLayout returns the layout for top, and those of its ledgers that prev lacks. prev may be nil. Unless enabled
// is set, the layout counts nothing.
func newUsageLayout(top *topology.View, enabled bool, prev *usageLayout) (l *usageLayout, added []newLedger) {
	l = &usageLayout{top: top, stride: 1}
	if !enabled || !top.HasNamespaces() {
		return l, nil
	}
	scopes := describeSlots(top)
	l.stride = chooseStride(top.Buckets, len(scopes))
	byKeys := map[string]*ledger{}
	if prev != nil && prev.stride == l.stride {
		for _, old := range prev.ledgers {
			byKeys[string(old.scope.keys)] = old
		}
	}
	for _, scope := range scopes {
		old := byKeys[string(scope.keys)]
		if old != nil && slices.Equal(old.scope.history, scope.history) {
			l.ledgers = append(l.ledgers, old)
			continue
		}
		next := newLedger{ledger: &ledger{scope: scope, counters: make([]usageCounter, top.Buckets/l.stride)}}
		next.isEmpty = prev != nil && scope.emptiedAt > prev.top.LastFlushEpoch()
		switch {
		case old == nil:
		case old.scope.flushedAt == scope.flushedAt:
			next.source = old
		case old.scope.isMissed || scope.isMissed: // The next flush is likely to have late writes too
			next.source, next.isHidden, next.isEmpty = old, true, false
		}
		l.ledgers = append(l.ledgers, next.ledger)
		added = append(added, next)
	}
	return l, added
}

func chooseStride(buckets, slots int) int {
	stride := 1
	for buckets/stride*slots > maxUsageCounters {
		stride *= 2
	}
	return stride
}

// ledgerScope describes the records that a slot counts.
type ledgerScope struct {
	// keys identifies the slot's keys: its prefix and mode, and the prefixes of the namespaces within it.
	keys []byte
	// history identifies the flushes and mode changes that may have hidden some of their records.
	history []byte
	// flushedAt is the epoch of the last flush of the slot's prefix. That flush may have spared some keys.
	flushedAt kv.Epoch
	// emptiedAt is an epoch before which all records are flushed, or 0.
	emptiedAt kv.Epoch
	// isMissed means that the keys are always writable, and that the last flush of some of them has late writes.
	// A node has missed that flush, or the flush was delayed.
	isMissed bool
}

// describeSlots returns the scope of each slot.
func describeSlots(top *topology.View) []ledgerScope {
	scopes := make([]ledgerScope, len(top.Namespaces)+1)
	addFlush := func(slot int, prefix []byte, flush causal.Flush) {
		s := &scopes[slot]
		s.history = wire.AppendU32(wire.AppendKey(s.history, prefix), uint32(flush.Epoch))
		s.emptiedAt = min(s.emptiedAt, flush.Epoch)
		if isEventualSlot(top, slot) && !flush.Late.IsZero() { // Only a scan finds the keys that remain
			s.history = wire.AppendU32(s.history, uint32(top.LateWritesEpoch))
			s.emptiedAt = 0
			s.isMissed = true
		}
	}
	for slot := range scopes {
		s := &scopes[slot]
		var prefix []byte
		var mode topology.Mode // It is empty only in slot 0
		if slot > 0 {
			prefix = top.Namespaces[slot-1].Prefix
			mode = top.Mode(&top.Namespaces[slot-1])
		}
		s.keys = wire.AppendKey(wire.AppendKey(nil, prefix), []byte(mode))
		s.history = binary.AppendUvarint(nil, uint64(top.ModeEpoch))
		s.flushedAt = top.FlushEpochOf(prefix)
		s.emptiedAt = s.flushedAt
		addFlush(slot, prefix, top.FlushOf(prefix))
	}
	// A slot does not count the keys of the namespaces within it, so their prefixes are part of its description.
	for i := range top.Namespaces {
		prefix, parent := top.Namespaces[i].Prefix, 0
		if len(prefix) > 0 {
			parent = top.NamespaceNumber(prefix[:len(prefix)-1])
		}
		scopes[parent].keys = wire.AppendKey(scopes[parent].keys, prefix)
	}
	for _, f := range top.FlushedPrefixes {
		slot := top.NamespaceNumber(f.Prefix)
		if slot == 0 || len(f.Prefix) > len(top.Namespaces[slot-1].Prefix) {
			addFlush(slot, f.Prefix, causal.Flush{Epoch: f.Epoch, Late: f.Late})
		}
	}
	return scopes
}

func isEventualSlot(top *topology.View, slot int) bool {
	return slot > 0 && top.Mode(&top.Namespaces[slot-1]) == topology.Eventual
}

// isValidFor reports whether top counts every record as the layout does.
func (l *usageLayout) isValidFor(top *topology.View) bool {
	isSame := func(a, b topology.Namespace) bool {
		return slices.Equal(a.Prefix, b.Prefix) && l.top.Mode(&a) == top.Mode(&b)
	}
	return l.top.LastFlushEpoch() == top.LastFlushEpoch() && l.top.ModeEpoch == top.ModeEpoch &&
		slices.EqualFunc(l.top.Namespaces, top.Namespaces, isSame)
}

func (l *usageLayout) isSampled(b kv.Bucket) bool {
	return len(l.ledgers) > 0 && int(b)%l.stride == 0
}

// tombstoneOverhead is about what a store needs for a tombstone and its entry in the due index. Each also has the key.
const tombstoneOverhead = 64

// measureTombstones returns the size of count tombstones whose keys have keyBytes bytes in all.
func measureTombstones(count, keyBytes int64) int64 { return count*tombstoneOverhead + 2*keyBytes }

// measureRecord returns what a record adds to the counter in slot. rec may lack its value and its
// causal metadata if the key is strong.
func (l *usageLayout) measureRecord(slot int, key []byte, rec *store.Record, valueLen int, isCausal bool) tally {
	if rec.Ballot == 0 || isEventualSlot(l.top, slot) != isCausal { // The latter is left over from a mode change
		return tally{}
	}
	isDeleted := rec.Tombstone
	if causal.HasMultipleVersions(rec.CausalMeta) {
		if decoded, err := store.DecodeCausal(rec); err == nil {
			siblings := decoded.Siblings(nil, l.top.FlushOf(key))
			if len(siblings) > 0 {
				return tally{Usage: measureSiblings(key, siblings), keyBytes: int64(len(key))}
			}
			isDeleted = true
		}
	}
	if !isDeleted && !sweep.IsFlushed(l.top, key, rec) {
		return tally{Keys: 1, Bytes: int64(len(key) + valueLen), keyBytes: int64(len(key))}
	}
	// The sweeper purges a flushed record without waiting for other nodes, so it does not count as a tombstone. The
	// exception is an always-writable record, if some node has missed the flush.
	if l.top.IsFlushed(key, rec.Epoch) && (!isCausal || l.top.FlushOf(key).Late.IsZero()) {
		return tally{}
	}
	return tally{tombstoneBytes: measureTombstones(1, int64(len(key)))}
}

// measureEntry is measureRecord for a complete record.
func (l *usageLayout) measureEntry(key []byte, rec *store.Record) (slot int, _ tally) {
	slot = l.top.NamespaceNumber(key)
	return slot, l.measureRecord(slot, key, rec, len(rec.Item.Value), len(rec.CausalMeta) > 0)
}

func measureSiblings(key []byte, siblings []kv.Item) Usage {
	u := Usage{Keys: 1, Bytes: int64(len(key))}
	for i := range siblings {
		u.Bytes += int64(len(siblings[i].Value))
	}
	if len(siblings) > 1 {
		u.Siblings = 1
	}
	return u
}
