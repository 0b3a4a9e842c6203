package causal_test

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// changeSet is a set of change indexes. The reference model records everything that each change had
// seen and never purges, so it needs no contexts or watermarks.
type changeSet uint64

func (s changeSet) has(e int) bool { return s>>e&1 != 0 }

// change is an applied operation, with the changes it had seen and the versions it left.
type change struct {
	dot     causal.Dot
	seen    changeSet
	after   []value
	delta   int64     // Of an incr or decr
	removed changeSet // The increments that it has replaced
	acked   bool
}

// value is a version in the reference model.
type value struct {
	madeBy, value int // Indexes of the changes that created the version and its value
	epoch         kv.Epoch
	tombstone     bool
	text          string
	expiry        int64
	// For a number: what identifies its first value, that value, and the change that wrote it. A plain number is no
	// counter, but adds up with the counters that continue it.
	isNumber, isCounter bool
	origin              int // -1 for the first value 0
	base                int64
	start               int
	startedAt           uint64
	counted             changeSet // The increments that it includes, unless they were removed
}

// history holds every change of the key.
type history struct {
	changes []*change
	void    changeSet // Never acknowledged, and below a watermark
}

// survivingVersions returns the versions written by the changes in s that no change in s has seen
// and replaced.
func (h *history) survivingVersions(s changeSet) (out []value) {
	s &^= h.void
	for e := range h.changes {
		if !s.has(e) {
			continue
		}
		for _, v := range h.changes[e].after {
			if v.madeBy == e && !h.isReplaced(v, s) {
				out = append(out, v)
			}
		}
	}
	return out
}

func (h *history) isReplaced(v value, s changeSet) bool {
	for f := range h.changes {
		if !s.has(f) {
			continue
		}
		c := h.changes[f]
		same := func(w value) bool { return w.madeBy == v.madeBy && w.value == v.value }
		if c.seen.has(v.madeBy) && !slices.ContainsFunc(c.after, same) {
			return true
		}
		if c.seen.has(v.value) && !h.continues(f, v) {
			return true
		}
	}
	return false
}

// continues reports whether change f has left a version of the value of v, or a counter that includes a part of it.
func (h *history) continues(f int, v value) bool {
	c := h.changes[f]
	live := v.counted &^ h.removedIn(c.seen|1<<f)
	return slices.ContainsFunc(c.after, func(w value) bool {
		sharesCounter := v.isNumber && w.isCounter && (w.counted&live != 0 || w.start == v.start)
		return w.value == v.value || sharesCounter
	})
}

func (h *history) removedIn(s changeSet) (removed changeSet) {
	for e, c := range h.changes {
		if (s &^ h.void).has(e) {
			removed |= c.removed
		}
	}
	return removed
}

// isStartRemoved reports whether a change in s has seen a counter's start, and has left nothing with that start.
func (h *history) isStartRemoved(start int, s changeSet) bool {
	hasStart := func(w value) bool { return w.isCounter && w.start == start || !w.isCounter && w.value == start }
	for f, c := range h.changes {
		if (s &^ h.void).has(f) && c.seen.has(start) && !slices.ContainsFunc(c.after, hasStart) {
			return true
		}
	}
	return false
}

// group is the versions that read as one sibling. It includes the expired counters that add up with it.
type group struct {
	values []value
	newest value // The live value that identifies the group
	isLive bool
	epoch  kv.Epoch
	text   string
	expiry int64
	// For a number.
	start             int // -1 if it was removed
	startedAt, endsAt uint64
	counted           changeSet
	total             int64
}

func (g *group) precedes(o *group) bool { return g.startedAt < o.startedAt && g.endsAt <= o.startedAt }

func (g *group) addValues(o *group) {
	g.values = append(g.values, o.values...)
	g.startedAt, g.endsAt = min(g.startedAt, o.startedAt), max(g.endsAt, o.endsAt)
}

// groupValues puts the versions of a value together, and the numbers with the same first value and window.
func (h *history) groupValues(all []value, flushEpoch kv.Epoch, s changeSet) (out []group) {
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b value) int { return cmp.Compare(a.startedAt, b.startedAt) })
	for _, v := range all {
		if v.epoch < flushEpoch || v.tombstone && !v.isCounter {
			continue
		}
		own := group{values: []value{v}, startedAt: v.startedAt, endsAt: math.MaxUint64}
		if v.expiry != 0 {
			own.endsAt = register.ClockCounter(v.expiry)
		}
		at := slices.IndexFunc(out, func(g group) bool {
			w := g.values[0]
			isSameWindow := v.origin >= 0 || !g.precedes(&own)
			return w.value == v.value || w.isNumber && v.isNumber && w.origin == v.origin && isSameWindow
		})
		if at < 0 {
			out = append(out, own)
		} else {
			out[at].addValues(&own)
		}
	}
	for i := range out {
		g := &out[i]
		g.start = -1
		showsStart := false
		for _, v := range g.values {
			hasStart := !v.isCounter || !h.isStartRemoved(v.start, s)
			if hasStart && (g.start < 0 || h.changes[v.start].dot < h.changes[g.start].dot) {
				g.start = v.start
			}
			isNewer := h.changes[v.value].dot > h.changes[g.newest.value].dot
			if !v.tombstone && (!g.isLive || hasStart && !showsStart || hasStart == showsStart && isNewer) {
				g.newest, g.isLive, showsStart = v, true, hasStart
			}
		}
	}
	return out
}

// groupSiblings returns the siblings of a node that has seen s, winner first.
func (h *history) groupSiblings(all []value, flushEpoch kv.Epoch, s changeSet) []group {
	out := h.groupValues(all, flushEpoch, s)
	// The remainder of a removed counter adds to a counter that has started at 0.
	for i := range out {
		remainder := &out[i]
		if first := remainder.values[0]; remainder.start >= 0 || first.origin < 0 {
			continue
		}
		for j := len(out) - 1; j >= 0; j-- {
			g := &out[j]
			if g.isLive && g.newest.origin < 0 && !g.precedes(remainder) && !remainder.precedes(g) {
				g.values = append(g.values, remainder.values...)
				remainder.isLive = false
				break
			}
		}
	}
	out = slices.DeleteFunc(out, func(g group) bool { return !g.isLive })
	for i := range out {
		g := &out[i]
		g.text, g.expiry = g.newest.text, g.newest.expiry
		for _, v := range g.values {
			g.counted |= v.counted &^ h.removedIn(s)
			if v.tombstone {
				continue
			}
			g.epoch = max(g.epoch, v.epoch)
			if g.expiry != 0 && (v.expiry == 0 || v.expiry > g.expiry) {
				g.expiry = v.expiry
			}
		}
		if g.newest.isNumber {
			g.total = g.newest.base + h.sum(g.counted)
			g.text = fmt.Sprint(max(g.total, 0))
		}
	}
	slices.SortFunc(out, func(a, b group) int {
		return cmp.Or(cmp.Compare(b.epoch, a.epoch), cmp.Compare(min(b.start, 0), min(a.start, 0)),
			cmp.Compare(h.lastWrite(&b), h.lastWrite(&a)),
			cmp.Compare(h.changes[b.newest.value].dot, h.changes[a.newest.value].dot))
	})
	return out
}

func (h *history) lastWrite(g *group) (counter uint64) {
	for _, v := range g.values {
		if !v.tombstone {
			counter = max(counter, h.changes[v.value].dot.Counter())
		}
	}
	return counter
}

// sum counts every change once.
func (h *history) sum(counted changeSet) (n int64) {
	for e, c := range h.changes {
		if counted.has(e) {
			n += c.delta
		}
	}
	return n
}

// renew replaces the live versions of a group's values for which needsRenewal is true.
func (h *history) renew(all []value, g *group, needsRenewal func(value) bool, edit func(*value)) []value {
	for _, v := range g.values {
		if v.tombstone || !needsRenewal(v) {
			continue
		}
		all = slices.DeleteFunc(all, func(w value) bool { return w.value == v.value })
		v.madeBy = len(h.changes)
		edit(&v)
		all = append(all, v)
	}
	return all
}

// applyOp applies op to the versions that survive the changes in seen. It returns nil if nothing changes. A new counter
// starts at startedAt.
func (h *history) applyOp(seen changeSet, op *kv.Op, env causal.Env, startedAt uint64) *change {
	all, index := h.survivingVersions(seen), len(h.changes)
	var expiration *change
	hasExpired := func(v value) bool { return v.expiry != 0 && v.expiry <= env.Now }
	for _, g := range h.groupSiblings(all, env.Flush.Epoch, seen) {
		all = h.renew(all, &g, hasExpired, func(v *value) {
			v.expiry = g.expiry
			v.tombstone = hasExpired(*v)
			v.isNumber = v.isNumber && (v.isCounter || !v.tombstone)
			expiration = &change{}
		})
	}
	if expiration != nil {
		expiration.after = all
	}
	read := h.groupSiblings(all, env.Flush.Epoch, seen)
	written := value{
		madeBy: index, value: index, epoch: env.Epoch, text: string(op.Value), expiry: op.Expiry,
		origin: index, start: index,
	}
	c := &change{}
	switch {
	case op.Kind == kv.Set:
		n, err := strconv.ParseInt(written.text, 10, 64)
		written.isNumber, written.base = err == nil, n
		if written.text == "0" {
			written.isCounter, written.origin, written.counted, written.startedAt = true, -1, 1<<index, startedAt
		}
	case op.Kind == kv.Get || len(read) == 0:
		return expiration
	case op.Kind == kv.Delete, op.Expiry != 0 && op.Expiry <= env.Now:
		written.tombstone, written.text, written.expiry = true, "", 0
	case op.Kind == kv.Touch:
		read = slices.DeleteFunc(read, func(g group) bool { return g.expiry == op.Expiry })
		if len(read) == 0 {
			return expiration
		}
		for _, g := range read {
			all = h.renew(all, &g, func(value) bool { return true }, func(v *value) { v.expiry = op.Expiry })
		}
		return &change{after: all}
	default: // arithmetic
		g := read[0]
		if !g.newest.isNumber {
			return expiration
		}
		c.delta = int64(op.Delta)
		if op.Kind == kv.Decrement {
			c.delta = -min(c.delta, max(g.total, 0))
		}
		written.isNumber, written.isCounter, written.origin, written.base = true, true, g.newest.origin, g.newest.base
		written.counted, written.startedAt, written.expiry = g.counted|1<<index, g.startedAt, g.expiry
		if g.start >= 0 {
			written.start = g.start
		}
		if len(read) > 1 { // It replaces only its sibling
			c.after = slices.DeleteFunc(all, func(v value) bool { return slices.Contains(g.values, v) })
			all = g.values
		}
	}
	for _, v := range all {
		c.removed |= v.counted &^ written.counted
	}
	c.after = append(c.after, written)
	return c
}

// expectedSiblings formats the siblings that a node must return after seeing s.
func (h *history) expectedSiblings(s changeSet, flushEpoch kv.Epoch) string {
	var b strings.Builder
	for _, g := range h.groupSiblings(h.survivingVersions(s), flushEpoch, s) {
		fmt.Fprintf(&b, "%s until %d; ", g.text, g.expiry)
	}
	return b.String()
}

func actualSiblings(r *causal.Record, flushEpoch kv.Epoch) string {
	var b strings.Builder
	for _, it := range r.Siblings(nil, causal.Flush{Epoch: flushEpoch}) {
		fmt.Fprintf(&b, "%s until %d; ", strings.TrimRight(string(it.Value), " "), it.Expiry)
	}
	return b.String()
}
