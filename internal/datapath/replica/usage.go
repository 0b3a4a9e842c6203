package replica

import (
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// This file counts the keys and bytes of each namespace, for the namespace limits and the status. Each namespace has a
// ledger with one counter per bucket, and a layout assigns the ledgers (usage_layout.go). Writes and purges keep the
// counters current. Their starting values come from a scan (tree_rebuild.go) or a checkpoint (checkpoint.go).
//
// A counter that still waits for its starting value has only the changes, so it is a lower bound. In two cases it
// starts from an estimate instead of zero. After a flush of only some of a namespace's keys, it keeps its earlier
// value. After a flush of always-writable keys that a node may have missed, the earlier keys count as tombstones,
// because the store keeps their records. A namespace therefore has a size at all times.
//
// A slot is the index of a ledger: 0 for the keys without a namespace, and i+1 for namespace i. If the counters would
// take too much memory, only a sample of the buckets has them: those whose number is a multiple of the layout's stride.

// Usage is the data that a namespace holds. An expired item counts until it is replaced by a
// tombstone. Tombstones and flushed items do not count.
type Usage struct {
	Bytes    int64 // Size of the keys and values, including siblings
	Keys     int64
	Siblings int64 // Keys with siblings
}

// tally is the sum of some records of one namespace.
type tally struct {
	Usage
	keyBytes       int64 // The part of Bytes that is in the keys
	tombstoneBytes int64
}

func (t *tally) add(o tally, factor int64) {
	t.Bytes += o.Bytes * factor
	t.Keys += o.Keys * factor
	t.Siblings += o.Siblings * factor
	t.keyBytes += o.keyBytes * factor
	t.tombstoneBytes += o.tombstoneBytes * factor
}

// absolute returns t with every field made non-negative.
func (t tally) absolute() tally {
	abs := func(n int64) int64 { return max(n, -n) }
	return tally{Usage{abs(t.Bytes), abs(t.Keys), abs(t.Siblings)}, abs(t.keyBytes), abs(t.tombstoneBytes)}
}

// isNear reports whether no field differs from the one in o by more than tolerance.
func (t tally) isNear(o, tolerance tally) bool {
	t.add(o, -1)
	diff := t.absolute()
	isUsageNear := diff.Bytes <= tolerance.Bytes && diff.Keys <= tolerance.Keys && diff.Siblings <= tolerance.Siblings
	return isUsageNear && diff.keyBytes <= tolerance.keyBytes && diff.tombstoneBytes <= tolerance.tombstoneBytes
}

// ledger counts the records of one namespace.
type ledger struct {
	scope    ledgerScope
	counters []usageCounter // One for each sampled bucket, whose tree.mu guards it

	// Totals over the buckets of which this node is a current replica. A write checks its limit without a lock.
	bytes, tombstoneBytes atomic.Int64
	exactBuckets          atomic.Int64
	inexactBytes          atomic.Int64 // The part of bytes from the other buckets
}

type usageCounter struct {
	tally
	isExact bool // The counter has its starting value
}

// addToTotals adds a change of a counter to the totals, or with a factor of -1 removes it.
func (l *ledger) addToTotals(change tally, isExact bool, factor int64) {
	if change.Bytes != 0 {
		l.bytes.Add(change.Bytes * factor)
	}
	if change.tombstoneBytes != 0 {
		l.tombstoneBytes.Add(change.tombstoneBytes * factor)
	}
	if !isExact {
		l.inexactBytes.Add(change.Bytes * factor)
	}
}

// addCounter is addToTotals for a whole counter.
func (l *ledger) addCounter(c usageCounter, factor int64) {
	l.addToTotals(c.tally, c.isExact, factor)
	if c.isExact {
		l.exactBuckets.Add(factor)
	}
}

// bucketUsage connects one bucket to its counters. It is guarded by tree.mu, and is valid if tree.countsUsage is set.
type bucketUsage struct {
	layout    *usageLayout
	churn     tally // Sum of the absolute changes in all slots; see treeCheck
	index     int32 // In ledger.counters
	counted   bool  // All counters are exact
	isReplica bool  // This node is a current replica of the bucket
}

// addChange adds delta to the bucket's counter in l.
func (u *bucketUsage) addChange(l *ledger, delta tally) {
	c := &l.counters[u.index]
	c.add(delta, 1)
	if u.isReplica {
		l.addToTotals(delta, c.isExact, 1)
	}
}

// setCounter replaces the bucket's counter in l.
func (u *bucketUsage) setCounter(l *ledger, value tally, isExact bool) {
	old, next := l.counters[u.index], usageCounter{value, isExact}
	l.counters[u.index] = next
	if u.isReplica {
		l.addCounter(old, -1)
		l.addCounter(next, 1)
	}
}

// readCounters returns a copy of the bucket's counters, by slot.
func (u *bucketUsage) readCounters() []tally {
	tallies := make([]tally, len(u.layout.ledgers))
	for slot, l := range u.layout.ledgers {
		tallies[slot] = l.counters[u.index].tally
	}
	return tallies
}

func (u *bucketUsage) updateCounted() {
	u.counted = !slices.ContainsFunc(u.layout.ledgers, func(l *ledger) bool { return !l.counters[u.index].isExact })
}

// setCounters replaces all counters of the bucket. Nil stands for zeros. The caller must hold t.mu.
func (t *tree) setCounters(tallies []tally, isExact bool) {
	if !t.countsUsage {
		return
	}
	for slot, l := range t.usage.layout.ledgers {
		var value tally
		if tallies != nil {
			value = tallies[slot]
		}
		t.usage.setCounter(l, value, isExact)
	}
	t.usage.counted = isExact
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
	t.usage.addChange(l.ledgers[slot], delta)
	t.usage.churn.add(delta.absolute(), 1)
}

// countPurge removes a purged record from the usage counters. It had no visible value, so it counted like a
// tombstone. The caller must hold t.mu.
func (t *tree) countPurge(g *sweep.Tombstone) {
	old := store.ReadResult{Record: store.Record{Ballot: g.Ballot, Epoch: g.Epoch, Tombstone: true}}
	// Only an always-writable record has a digest. countChange recognizes such a record by its causal metadata.
	if g.Digest != 0 {
		old.CausalMetaLen = 1
	}
	t.countChange(g.Key, &old, &noRecord.Record, 0)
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
	if prev != nil {
		next.layout = prev.layout
	}
	hadCounters := prev != nil && len(prev.layout.ledgers) > 0
	var added []newLedger
	if prev == nil || !prev.layout.isValidFor(top) {
		isEnabled := ts.replica.hints == nil // A store of hints counts nothing
		next.layout, added = newUsageLayout(top, isEnabled, next.layout)
	}
	if len(next.layout.ledgers) > 0 || hadCounters {
		for i := range ts.buckets {
			b := kv.Bucket(i)
			isReplica := slices.Contains(top.Route(b).CurrentReplicas(), ts.replica.self)
			ts.buckets[b].setUsageLayout(b, next.layout, added, isReplica)
			if isReplica && next.layout.isSampled(b) {
				next.sampled++
			}
		}
	}
	ts.usage.state.Store(next)
	return next
}

// setUsageLayout switches bucket b to layout l, and starts its counters in the ledgers that l has added.
func (t *tree) setUsageLayout(b kv.Bucket, l *usageLayout, added []newLedger, isReplica bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	u := &t.usage
	t.countsUsage = l.isSampled(b)
	if !t.countsUsage {
		*u = bucketUsage{}
		return
	}
	u.layout = l
	u.index = int32(int(b) / l.stride)
	// The bucket is counted if all its counters are exact. If every ledger is new, the old state is irrelevant, and the
	// loop alone decides.
	u.counted = u.counted || len(added) == len(l.ledgers)
	hasNoRecord := t.built && t.digests.Records() == 0
	for _, next := range added {
		isEmpty := next.isEmpty || hasNoRecord
		var start tally
		if !isEmpty {
			start = next.estimateCounter(u.index)
		}
		u.setCounter(next.ledger, start, isEmpty)
		u.counted = u.counted && isEmpty
	}
	if u.isReplica == isReplica {
		return
	}
	u.isReplica = isReplica
	factor := int64(-1)
	if isReplica {
		factor = 1
	}
	for _, ledger := range l.ledgers {
		ledger.addCounter(ledger.counters[u.index], factor)
	}
}

// LocalBytes is the size of a namespace on this node.
type LocalBytes struct {
	// Bytes is Usage.Bytes, summed over Buckets buckets. Keys are spread evenly, so the namespace
	// holds about Bytes * Topology.Buckets / Buckets in the cluster, not counting replication.
	Bytes int64
	// UncountedBytes estimates what Bytes lacks while some buckets wait for their scan.
	UncountedBytes int64
	// TombstoneBytes is about the space that its tombstones take in those buckets.
	TombstoneBytes int64
	Buckets        int
}

// NamespaceBytes returns the size of the namespace of key, which may be the namespace's prefix. It
// covers the buckets of which this node is a current replica. It takes no lock and does not
// allocate, except on the first call after a topology change.
func (ts *Trees) NamespaceBytes(key []byte) LocalBytes {
	s := ts.syncUsage()
	if len(s.layout.ledgers) == 0 {
		return LocalBytes{}
	}
	l := s.layout.ledgers[s.layout.top.NamespaceNumber(key)]
	local := LocalBytes{Bytes: max(l.bytes.Load(), 0), Buckets: s.sampled}
	local.TombstoneBytes = max(l.tombstoneBytes.Load(), 0)
	if exact := l.exactBuckets.Load(); exact > 0 && exact < int64(s.sampled) {
		perBucket := (local.Bytes - l.inexactBytes.Load()) / exact
		local.UncountedBytes = max(perBucket*int64(s.sampled)-local.Bytes, 0)
	}
	return local
}

// NamespaceUsage returns the usage of each namespace by prefix, summed over the buckets for which
// include returns true. The empty prefix covers all other keys. The result is an estimate if only a
// sample of the buckets is counted. complete is false if some buckets still have to be scanned.
// Without namespaces, nothing is counted.
func (ts *Trees) NamespaceUsage(include func(kv.Bucket) bool) (byPrefix map[string]Usage, complete bool) {
	l := ts.syncUsage().layout
	sums, complete := make([]tally, len(l.ledgers)), len(l.ledgers) > 0
	for i := range ts.buckets {
		if b := kv.Bucket(i); !l.isSampled(b) || !include(b) {
			continue
		}
		t := &ts.buckets[i]
		t.mu.Lock()
		for slot, ledger := range l.ledgers {
			c := &ledger.counters[i/l.stride]
			if c.isExact {
				sums[slot].add(c.tally, int64(l.stride))
			}
			complete = complete && c.isExact
		}
		t.mu.Unlock()
	}
	byPrefix = map[string]Usage{}
	for slot, sum := range sums {
		switch {
		case sum.Usage == (Usage{}):
		case slot == 0:
			byPrefix[""] = sum.Usage // If a namespace has the empty prefix too, slot 0 is empty and was skipped
		default:
			byPrefix[string(l.top.Namespaces[slot-1].Prefix)] = sum.Usage
		}
	}
	return byPrefix, complete
}
