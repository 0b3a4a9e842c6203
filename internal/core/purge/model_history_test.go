package purge_test

import (
	"fmt"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// opKind is an operation of a client. Every value has a TTL, which a touch extends.
type opKind uint8

const (
	set opKind = iota
	del
	touch
	expire // A get after the TTL of a value that was not touched
)

// opAt returns the operation and the time at which it runs.
func (k opKind) opAt() (op kv.Op, now int64) {
	switch k {
	case set:
		return kv.Op{Kind: kv.Set, Value: []byte("v"), Expiry: 100}, 1
	case del:
		return kv.Op{Kind: kv.Delete}, 1
	case touch:
		return kv.Op{Kind: kv.Touch, Expiry: 300}, 1
	default:
		return kv.Op{Kind: kv.Get}, 200
	}
}

// opSet has one bit per element of history.ops.
type opSet uint8

// change is an acknowledged operation that has changed the key.
type change struct {
	node, counter uint8 // Its dot
	kind          opKind
	epoch         uint8
	// replaced holds the changes whose versions it has replaced, and removed those whose values it has deleted or
	// overwritten. Both include what those changes had replaced and removed.
	replaced, removed opSet
	// values holds the values that a touch has extended.
	values opSet
}

func (c change) dot() causal.Dot { return kv.MakeBallot(uint64(c.counter), kv.Seat(c.node+1)) }

// history is the reference model. It uses neither contexts nor watermarks.
type history struct {
	ops     [maxOps]change
	numOps  uint8
	fsynced opSet // The changes that some node has fsynced, and that are therefore guaranteed with W=1
}

func (h *history) indexOf(d causal.Dot) int {
	return slices.IndexFunc(h.ops[:h.numOps], func(c change) bool { return c.dot() == d })
}

func (h *history) recordFsync(r recordID) {
	for _, v := range r.get().Versions {
		h.fsynced |= 1 << h.indexOf(v.Dot)
	}
}

// recordChange adds a change that has turned before into after.
func (h *history) recordChange(c change, before, after *causal.Record) {
	for _, v := range before.Versions {
		if slices.ContainsFunc(after.Versions, func(o causal.Version) bool { return o.Dot == v.Dot && o.ValueDot == v.ValueDot }) {
			continue
		}
		i, value := h.indexOf(v.Dot), opSet(1)<<h.indexOf(v.ValueDot)
		c.replaced |= 1<<i | h.ops[i].replaced
		c.removed |= h.ops[i].removed
		if c.kind == set || c.kind == del {
			c.removed |= value
		} else {
			c.values |= value
		}
	}
	h.ops[h.numOps] = c
	h.numOps++
}

// findViolation compares the record on which the replicas have converged with the history.
func (h *history) findViolation(r *causal.Record, flushed uint8) string {
	var replaced, removed, surelyReplaced, surelyRemoved opSet
	for i, c := range h.ops[:h.numOps] {
		replaced, removed = replaced|c.replaced, removed|c.removed
		if h.fsynced>>i&1 != 0 {
			surelyReplaced, surelyRemoved = surelyReplaced|c.replaced, surelyRemoved|c.removed
		}
		if c.epoch < flushed {
			removed |= 1 << i
		}
	}
	var live opSet
	for _, v := range r.Versions {
		if v.Tombstone || v.Epoch < kv.Epoch(flushed) {
			continue
		}
		i, value := h.indexOf(v.Dot), h.indexOf(v.ValueDot)
		live |= 1 << i
		if surelyReplaced>>i&1 != 0 || surelyRemoved>>value&1 != 0 {
			return fmt.Sprintf("the value of change %d has returned", value+1)
		}
	}
	for i, c := range h.ops[:h.numOps] {
		hasValue := c.kind == set && removed>>i&1 == 0 || c.kind == touch && c.values&^removed != 0
		if hasValue && (h.fsynced&^replaced&^live)>>i&1 != 0 {
			return fmt.Sprintf("change %d is lost", i+1)
		}
	}
	return ""
}

// findViolation checks a world in which no background work is left. From every world, the search reaches those too.
func (w *world) findViolation() string {
	top := w.newest()
	first := w.recordAt(top.current.first(), mainStore)
	for n := range w.nodes {
		if !top.cluster.has(n) {
			continue
		}
		stored := w.recordAt(n, mainStore)
		isPlaced := top.current.has(n) && stored.digest() == first.digest() || !top.current.has(n) && stored == 0
		if !isPlaced || w.recordAt(n, hintStore) != 0 {
			return ""
		}
	}
	return w.history.findViolation(first.get(), top.flushed)
}
