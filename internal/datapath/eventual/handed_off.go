package eventual

import (
	"slices"
	"sync"

	"unkai/internal/core/causal"
	"unkai/internal/store"
)

const (
	// handedOffBytes limits each of the two generations of handedOffContexts.
	// A generation then holds about 10,000 short keys. A dropped entry costs only a sibling.
	handedOffBytes = 2 << 20
	// maxHandedOffIntervals limits one context. Each handoff can add an interval. Above the limit, only the newest
	// hint's context is kept, if it fits.
	maxHandedOffIntervals = 1024
	// The approximate memory of an entry and of an interval.
	handedOffEntryBytes    = 128
	handedOffIntervalBytes = 24
)

// handedOffContexts remembers the causal contexts of the hints that this node has handed off most recently.
// If the node stands in for a key's replicas again, its next set replaces those writes, as it would have
// before the handoff. Without an entry, the set becomes their sibling, which loses nothing.
//
// The zero value is empty. Its lock may be acquired under a key lock, and no lock is acquired under it.
type handedOffContexts struct {
	mu            sync.Mutex
	recent, older map[string]causal.Context // By key; older is dropped when recent is full
	recentBytes   int
}

// remember adds the context of a hint. It skips counters, whose increments must survive a later set of 0.
func (h *handedOffContexts) remember(hint *store.Entry) {
	record, err := store.DecodeCausal(&hint.Record)
	if err != nil || slices.ContainsFunc(record.Versions, func(v causal.Version) bool { return v.IsCounter() }) {
		return
	}
	// The copy keeps the hint's values from staying in memory.
	seen := causal.Context{
		Watermark: record.Seen.Watermark, Intervals: slices.Clone(record.Seen.Intervals),
		Removals: record.Seen.Removals,
	}
	if merged := seen.Union(h.lookUp(hint.Key)); countEntries(&merged) <= maxHandedOffIntervals {
		seen = merged
	}
	if countEntries(&seen) > maxHandedOffIntervals {
		return // An earlier entry stays valid
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.recent == nil || h.recentBytes > handedOffBytes {
		h.older = h.recent
		h.recent = map[string]causal.Context{}
		h.recentBytes = 0
	}
	h.recent[string(hint.Key)] = seen
	h.recentBytes += handedOffEntryBytes + len(hint.Key) + handedOffIntervalBytes*countEntries(&seen)
}

// countEntries returns the size of a context in intervals. A removal takes the space of two.
func countEntries(c *causal.Context) int { return len(c.Intervals) + 2*len(c.Removals) }

// lookUp returns the remembered context of a key, or an empty one.
func (h *handedOffContexts) lookUp(key []byte) causal.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	if seen, ok := h.recent[string(key)]; ok {
		return seen
	}
	return h.older[string(key)]
}
