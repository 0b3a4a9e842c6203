package replica

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// This file counts the keys and bytes of each namespace, for the namespace limits and the status. Each bucket has one
// counter per namespace. Writes keep the counters current. Their starting values normally come from a scan
// (tree_rebuild.go) or a checkpoint (checkpoint.go).
//
// A slot is the index of a namespace's counter, and a layout assigns the slots. A new layout, for example after a
// namespace is created, normally needs a new scan of each bucket. Under a layout, a bucket is:
//
//   - sampled if it has counters. All buckets are, unless the counters would need too much memory.
//   - counted once all of its counters are correct: it has been scanned, or is known to be empty.
//   - inherited if it is not counted yet, but has the previous layout's counters for the unchanged namespaces.
//   - covered if it is counted, and this node is one of its current replicas.
//   - inheriting if it is inherited, and this node is one of its current replicas.
//
// The layout keeps running totals over the covered and inheriting buckets, so that a write can check its
// namespace's size without a lock.

// Usage is the data that a namespace holds. An expired item counts until it is replaced by a
// tombstone. Tombstones and flushed items do not count.
type Usage struct {
	Bytes    int64 // Size of the keys and values, including siblings
	Keys     int64
	Siblings int64 // Keys with siblings
}

func (u *Usage) add(o Usage, factor int64) {
	u.Bytes += o.Bytes * factor
	u.Keys += o.Keys * factor
	u.Siblings += o.Siblings * factor
}

// absolute returns u with every field made non-negative.
func (u *Usage) absolute() Usage {
	return Usage{max(u.Bytes, -u.Bytes), max(u.Keys, -u.Keys), max(u.Siblings, -u.Siblings)}
}

// maxUsageCounters limits the counters of a node, one per bucket and namespace, to 48 MiB. Beyond
// this limit, only some of the buckets are sampled.
const maxUsageCounters = 2 << 20

// usageLayout defines what the usage counters count. Slot 0 counts the keys without a namespace,
// and slot i+1 those of top.Namespaces[i]. It is replaced when the prefixes or their consistency
// modes change, and after a flush.
//
// A purge never changes a counter, because it removes only records that do not count.
type usageLayout struct {
	top *topology.View // The first topology that had this layout
	// slots is the number of counters per bucket. It is 0 without namespaces.
	slots int
	// stride selects the sample: a bucket is sampled if its number is a multiple of stride.
	stride int

	// Totals over the covered buckets, which are the counted buckets of which this node is a
	// current replica.
	bytes   []atomic.Int64 // Per slot
	covered atomic.Int64   // The number of those buckets

	// source holds, for each slot, the slot of the previous layout that counted the same keys, or 0.
	// These slots are inherited: they are correct before the buckets are scanned again. Their bytes
	// also include the inheriting buckets, which are not yet covered.
	source     []int
	inheriting atomic.Int64 // The number of those buckets

	// flushed marks the slots whose keys were all flushed since the previous layout. onlyFlushed means
	// that nothing else has changed, so no bucket needs another scan.
	flushed     []bool
	onlyFlushed bool
}

// newUsageLayout returns the layout for top. Unless enabled is set, it counts nothing.
func newUsageLayout(top *topology.View, enabled bool) *usageLayout {
	l := &usageLayout{top: top, stride: 1}
	if enabled && top.HasNamespaces() {
		l.slots = len(top.Namespaces) + 1
		l.bytes = make([]atomic.Int64, l.slots)
		l.source = make([]int, l.slots)
		l.flushed = make([]bool, l.slots)
	}
	for top.Buckets/l.stride*l.slots > maxUsageCounters {
		l.stride *= 2
	}
	return l
}

// isValidFor reports whether top counts every record as the layout does.
func (l *usageLayout) isValidFor(top *topology.View) bool {
	return l.top.LastFlushEpoch() == top.LastFlushEpoch() && l.hasSameNamespaces(top)
}

func (l *usageLayout) hasSameNamespaces(top *topology.View) bool {
	return l.top.ModeEpoch == top.ModeEpoch &&
		slices.EqualFunc(l.top.Namespaces, top.Namespaces, func(a, b topology.Namespace) bool {
			return bytes.Equal(a.Prefix, b.Prefix) && l.top.Mode(&a) == top.Mode(&b)
		})
}

// findInheritedSlots sets l.source for the namespaces that have the same keys as under prev.
// NamespaceNumber returns the slot of the longest matching prefix. FlushEpoch rises with a flush of the empty prefix.
func (l *usageLayout) findInheritedSlots(prev *usageState) {
	old := prev.layout
	if l.slots == 0 || old.slots == 0 || l.stride != old.stride || l.top.FlushEpoch != old.top.FlushEpoch {
		return
	}
	// A namespace loses keys to an added child, and gains the keys of a removed child. A child is a namespace
	// with a longer prefix.
	lostKeys := make([]bool, old.slots) // By old slot
	// An old slot is usable if it is correct in each sampled bucket of which this node is a current replica. That
	// requires that all of them were counted, or that the slot was itself inherited.
	allCounted := int(old.covered.Load()) >= prev.sampled
	for i := range l.top.Namespaces {
		ns := &l.top.Namespaces[i]
		from := old.top.NamespaceNumber(ns.Prefix)
		switch {
		case from == 0:
		case !bytes.Equal(old.top.Namespaces[from-1].Prefix, ns.Prefix): // ns is an added child
			lostKeys[from] = true
		case old.top.Mode(&old.top.Namespaces[from-1]) == l.top.Mode(ns) && (allCounted || old.source[from] != 0):
			l.source[i+1] = from
		}
	}
	for i := range old.top.Namespaces {
		prefix := old.top.Namespaces[i].Prefix
		to := l.top.NamespaceNumber(prefix)
		if to == 0 {
			continue
		}
		isRemovedChild := !bytes.Equal(l.top.Namespaces[to-1].Prefix, prefix)
		if lostKeys[i+1] || isRemovedChild {
			l.source[to] = 0
		}
	}
	l.findFlushedSlots(old)
}

// findFlushedSlots accounts for the prefixes that were flushed since the previous layout. A slot that has lost only
// some of its keys must be counted again. Until then, its old count is an upper bound.
func (l *usageLayout) findFlushedSlots(old *usageLayout) {
	since := old.top.LastFlushEpoch()
	if l.top.LateWritesEpoch > since { // Only a scan finds the keys that remain
		return
	}
	for i := range l.top.Namespaces {
		l.flushed[i+1] = l.top.FlushEpochOf(l.top.Namespaces[i].Prefix) > since
	}
	l.onlyFlushed = old.hasSameNamespaces(l.top)
	for _, f := range l.top.FlushedPrefixes {
		// The flush of a namespace has spared some of its keys. Its old count says nothing about them.
		if slot := l.top.NamespaceNumber(f.Prefix); f.Epoch <= since && l.flushed[slot] {
			l.flushed[slot] = false
			l.source[slot] = 0
			l.onlyFlushed = false
		}
	}
	for _, f := range l.top.FlushedPrefixes {
		if slot := l.top.NamespaceNumber(f.Prefix); f.Epoch > since && !l.flushed[slot] {
			l.onlyFlushed = false
		}
	}
}

// dropFlushed returns a copy of a bucket's counters in which the flushed slots are zero.
func (l *usageLayout) dropFlushed(old usageCounters) (out usageCounters) {
	for slot, u := range old {
		if !l.flushed[slot] {
			out.add(l, slot, u, 1)
		}
	}
	return out
}

// inheritCounters converts a bucket's counters from the previous layout.
func (l *usageLayout) inheritCounters(old usageCounters) (out usageCounters) {
	for slot, from := range l.source {
		if from != 0 && old != nil && !l.flushed[slot] {
			out.add(l, slot, old[from], 1)
		}
	}
	return out
}

func (l *usageLayout) isSampled(b unkai.Bucket) bool { return l.slots > 0 && int(b)%l.stride == 0 }

// measureRecord returns what a record adds to the counter in slot. rec may lack its value and its
// causal metadata if the key is strong.
func (l *usageLayout) measureRecord(slot int, key []byte, rec *store.Record, valueLen int, isCausal bool) Usage {
	isEventual := slot > 0 && l.top.Mode(&l.top.Namespaces[slot-1]) == topology.Eventual
	if isEventual != isCausal {
		return Usage{} // Left over from a mode change
	}
	if causal.HasMultipleVersions(rec.CausalMeta) {
		if decoded, err := store.DecodeCausal(rec); err == nil {
			return measureSiblings(key, decoded.Siblings(nil, l.top.FlushOf(key)))
		}
	}
	if rec.Ballot == 0 || rec.Tombstone || sweep.IsFlushed(l.top, key, rec) {
		return Usage{}
	}
	return Usage{Keys: 1, Bytes: int64(len(key) + valueLen)}
}

// measureEntry is measureRecord for a complete record.
func (l *usageLayout) measureEntry(key []byte, rec *store.Record) (slot int, u Usage) {
	slot = l.top.NamespaceNumber(key)
	return slot, l.measureRecord(slot, key, rec, len(rec.Item.Value), len(rec.CausalMeta) > 0)
}

func measureSiblings(key []byte, siblings []unkai.Item) Usage {
	if len(siblings) == 0 {
		return Usage{}
	}
	u := Usage{Keys: 1, Bytes: int64(len(key))}
	for i := range siblings {
		u.Bytes += int64(len(siblings[i].Value))
	}
	if len(siblings) > 1 {
		u.Siblings = 1
	}
	return u
}

// usageCounters holds a Usage per slot. Nil stands for all zeros, so an empty bucket uses no
// memory.
type usageCounters []Usage

func (c *usageCounters) add(l *usageLayout, slot int, u Usage, factor int64) {
	if u == (Usage{}) {
		return
	}
	if *c == nil {
		*c = make(usageCounters, l.slots)
	}
	(*c)[slot].add(u, factor)
}

func (c *usageCounters) addAll(l *usageLayout, other usageCounters, factor int64) {
	for slot, u := range other {
		c.add(l, slot, u, factor)
	}
}

// matches reports whether no counter differs from the one in other by more than tolerance. treeCheck compares
// a scan with the counters, and tolerates the bucket's churn during that scan.
func (c *usageCounters) matches(l *usageLayout, other usageCounters, tolerance Usage) bool {
	diff := slices.Clone(*c)
	diff.addAll(l, other, -1)
	return !slices.ContainsFunc(diff, func(u Usage) bool {
		u = u.absolute()
		return u.Bytes > tolerance.Bytes || u.Keys > tolerance.Keys || u.Siblings > tolerance.Siblings
	})
}

// bucketUsage holds the usage counters of one bucket. It is guarded by tree.mu.
type bucketUsage struct {
	layout *usageLayout
	// counters follows every write. Until counted is set, it holds only the sum of those changes,
	// except in the layout's inherited slots if inherited is set.
	counters  usageCounters
	churn     Usage // Sum of the absolute changes in all slots; see treeCheck
	counted   bool  // All counters are correct
	inherited bool  // The inherited slots are correct; never set together with counted
	isReplica bool  // This node is a current replica of the bucket
}

// isInTotal reports whether the layout's total for slot includes this bucket.
func (u *bucketUsage) isInTotal(slot int) bool {
	if !u.isReplica {
		return false
	}
	return u.counted || (u.inherited && u.layout.source[slot] != 0)
}

// update calls change, and adjusts the layout's totals to the result.
func (u *bucketUsage) update(change func()) {
	u.addToTotals(-1)
	change()
	u.addToTotals(1)
}

// addToTotals adds the bucket to the layout's totals, or with a factor of -1 removes it.
func (u *bucketUsage) addToTotals(factor int64) {
	switch {
	case !u.isReplica:
		return
	case u.counted:
		u.layout.covered.Add(factor)
	case u.inherited:
		u.layout.inheriting.Add(factor)
	}
	for slot := range u.counters {
		if u.isInTotal(slot) {
			u.layout.bytes[slot].Add(u.counters[slot].Bytes * factor)
		}
	}
}

// setCounters replaces the counters. The caller must hold t.mu.
func (t *tree) setCounters(counters usageCounters, counted bool) {
	t.usage.update(func() {
		t.usage.counters = counters
		t.usage.counted = counted && t.countsUsage
		t.usage.inherited = false
	})
}

// countChange adds the replacement of old by next to the usage counters. The caller must hold t.mu
// and must have called applyChangeLocked.
func (t *tree) countChange(key []byte, old *store.ReadResult, next *store.Record, valueLen int) {
	l := t.usage.layout
	slot := l.top.NamespaceNumber(key)
	delta := l.measureRecord(slot, key, next, valueLen, len(next.CausalMeta) > 0)
	// A scan that is taking its snapshot needs the latest usage of each key that changes during that time.
	if t.duringSnapshot != nil {
		v := t.duringSnapshot[string(key)]
		v.slot, v.usage = slot, delta
		t.duringSnapshot[string(key)] = v
	}
	delta.add(l.measureRecord(slot, key, &old.Record, old.ValueLen, old.CausalMetaLen > 0), -1)
	t.usage.counters.add(l, slot, delta, 1)
	t.usage.churn.add(delta.absolute(), 1)
	if delta.Bytes != 0 && t.usage.isInTotal(slot) {
		l.bytes[slot].Add(delta.Bytes)
	}
}

// usageState is the layout and the topology that the counters of all buckets follow.
type usageState struct {
	top     *topology.View
	layout  *usageLayout
	sampled int // Sampled buckets of which this node is a current replica
}

// usageTracker publishes the current usageState.
type usageTracker struct {
	mu    sync.Mutex // Serializes updates of state; acquired before tree.mu
	state atomic.Pointer[usageState]
}

// syncUsage makes the counters follow the current topology. A write must call it between its
// admission and its change of the counters, so that a flush resets them before the first write of
// the new epoch is counted.
func (ts *Trees) syncUsage() *usageState {
	if s := ts.usage.state.Load(); s != nil && s.top == ts.replica.topology() {
		return s
	}
	return ts.updateUsageState()
}

// updateUsageState switches all buckets to the current topology, and to a new layout if it needs one.
func (ts *Trees) updateUsageState() *usageState {
	ts.usage.mu.Lock()
	defer ts.usage.mu.Unlock()
	prev, top := ts.usage.state.Load(), ts.replica.topology()
	if prev != nil && prev.top == top {
		return prev
	}
	next := &usageState{top: top}
	if prev != nil && prev.layout.isValidFor(top) {
		next.layout = prev.layout
	} else {
		next.layout = newUsageLayout(top, ts.replica.hints == nil) // A store of hints counts nothing
		if prev != nil {
			next.layout.findInheritedSlots(prev)
		}
	}
	hadCounters := prev != nil && prev.layout.slots > 0
	if next.layout.slots > 0 || hadCounters {
		// A flush of all keys leaves every bucket empty, unless late writes survive it.
		flushed := prev != nil && top.IsAllFlushedSince(prev.top.LastFlushEpoch()) &&
			top.LateWritesEpoch < top.FlushEpoch
		for i := range ts.buckets {
			b := unkai.Bucket(i)
			isReplica := slices.Contains(top.Route(b).CurrentReplicas(), ts.replica.self)
			ts.buckets[b].setUsageLayout(next.layout, next.layout.isSampled(b), isReplica, flushed)
			if isReplica && next.layout.isSampled(b) {
				next.sampled++
			}
		}
	}
	ts.usage.state.Store(next)
	return next
}

// setUsageLayout switches the bucket to layout l. A new layout needs a scan, unless the bucket is
// empty or was just flushed.
func (t *tree) setUsageLayout(l *usageLayout, isSampled, isReplica, flushed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.usage.layout == l && t.usage.isReplica == isReplica {
		return
	}
	t.usage.update(func() {
		if t.usage.layout != l {
			isEmpty := flushed || (t.built && t.digests.Records() == 0)
			t.countsUsage = isSampled
			t.usage = l.convertUsage(&t.usage, isSampled, isEmpty)
		}
		t.usage.isReplica = isReplica
	})
}

// convertUsage returns a bucket's usage under l, given its usage under the previous layout.
func (l *usageLayout) convertUsage(old *bucketUsage, isSampled, isEmpty bool) bucketUsage {
	next := bucketUsage{layout: l, counted: isSampled && isEmpty}
	// findInheritedSlots has checked the buckets of which this node was a current replica. Another inherited bucket
	// may lack correct counters for the slots that l inherits.
	canInherit := old.counted || (old.inherited && old.isReplica)
	switch {
	case l.onlyFlushed && old.counted:
		next.counters = l.dropFlushed(old.counters)
		next.counted = true
	case isSampled && !next.counted && canInherit:
		next.counters = l.inheritCounters(old.counters)
		next.inherited = true
	}
	return next
}

// LocalBytes is the size of a namespace on this node.
type LocalBytes struct {
	// Bytes is Usage.Bytes, summed over Buckets buckets. Keys are spread evenly, so the namespace
	// holds about Bytes * Topology.Buckets / Buckets in the cluster, not counting replication.
	Bytes   int64
	Buckets int
	// Complete is false while some buckets still have to be scanned, for example after a crash or
	// after the namespace was created or its set of keys changed. Buckets may then be 0.
	Complete bool
}

// NamespaceBytes returns the size of the namespace of key, which may be the namespace's prefix. It
// covers the buckets of which this node is a current replica. It takes no lock and does not
// allocate, except on the first call after a topology change.
func (ts *Trees) NamespaceBytes(key []byte) LocalBytes {
	s := ts.syncUsage()
	l := s.layout
	if l.slots == 0 {
		return LocalBytes{}
	}
	slot, covered := l.top.NamespaceNumber(key), int(l.covered.Load())
	if l.source[slot] != 0 {
		covered += int(l.inheriting.Load())
	}
	return LocalBytes{Bytes: l.bytes[slot].Load(), Buckets: covered, Complete: covered >= s.sampled}
}

// NamespaceUsage returns the usage of each namespace by prefix, summed over the buckets for which
// include returns true. The empty prefix covers all other keys. The result is an estimate if only a
// sample of the buckets is counted. complete is false if some buckets still have to be scanned.
// Without namespaces, nothing is counted.
func (ts *Trees) NamespaceUsage(include func(unkai.Bucket) bool) (byPrefix map[string]Usage, complete bool) {
	l := ts.syncUsage().layout
	sums, complete := make([]Usage, l.slots), l.slots > 0
	for i := range ts.buckets {
		if b := unkai.Bucket(i); !l.isSampled(b) || !include(b) {
			continue
		}
		t := &ts.buckets[i]
		t.mu.Lock()
		if t.usage.layout == l && t.usage.counted {
			for slot, u := range t.usage.counters {
				sums[slot].add(u, int64(l.stride))
			}
		} else {
			complete = false
		}
		t.mu.Unlock()
	}
	byPrefix = map[string]Usage{}
	for slot, u := range sums {
		switch {
		case u == (Usage{}):
		case slot == 0:
			byPrefix[""] = u // There is no default namespace, or this slot would be empty
		default:
			byPrefix[string(l.top.Namespaces[slot-1].Prefix)] = u
		}
	}
	return byPrefix, complete
}
