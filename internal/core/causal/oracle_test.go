package causal_test

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai"
	"unkai/internal/core/causal"
)

// changeSet is a set of change indexes. The reference model records everything that each change had
// seen and never purges, so it needs no contexts or watermarks.
type changeSet uint64

func (s changeSet) has(e int) bool { return s>>e&1 != 0 }

// change is an applied operation, with the changes it had seen and the versions it left.
type change struct {
	dot   causal.Dot
	seen  changeSet
	after []value
	delta int64 // Of an incr or decr
	acked bool
}

// value is a version in the reference model.
type value struct {
	madeBy, value int // Indexes of the changes that created the version and its value
	epoch         unkai.Epoch
	tombstone     bool
	text          string
	expiry        int64
	// For a counter: its origin, its base, and the changes that it includes.
	isCounter bool
	origin    string
	base      int64
	counted   changeSet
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
		if c.seen.has(v.value) && !slices.ContainsFunc(c.after, func(w value) bool { return w.value == v.value }) {
			return true
		}
	}
	return false
}

// group is the versions that read as one sibling.
type group struct {
	values []value
	newest value
	epoch  unkai.Epoch
	text   string
	expiry int64
}

func (h *history) groupSiblings(all []value, flushEpoch unkai.Epoch) (out []group) {
	for _, v := range all {
		if v.tombstone || v.epoch < flushEpoch {
			continue
		}
		at := slices.IndexFunc(out, func(g group) bool {
			return slices.ContainsFunc(g.values, func(w value) bool {
				return w.value == v.value || w.isCounter && v.isCounter && w.origin == v.origin
			})
		})
		if at < 0 {
			at = len(out)
			out = append(out, group{newest: v, expiry: v.expiry})
		}
		g := &out[at]
		g.values = append(g.values, v)
		g.epoch = max(g.epoch, v.epoch)
		if g.expiry != 0 && (v.expiry == 0 || v.expiry > g.expiry) {
			g.expiry = v.expiry
		}
		if h.changes[v.value].dot > h.changes[g.newest.value].dot {
			g.newest = v
		}
	}
	for i := range out {
		g := &out[i]
		if g.text = g.newest.text; g.newest.isCounter {
			g.text = fmt.Sprint(max(h.total(g.values), 0))
		}
	}
	slices.SortFunc(out, func(a, b group) int {
		return cmp.Or(cmp.Compare(b.epoch, a.epoch), cmp.Compare(h.changes[b.newest.value].dot, h.changes[a.newest.value].dot))
	})
	return out
}

// total counts every change once.
func (h *history) total(all []value) int64 {
	var counted changeSet
	for _, v := range all {
		counted |= v.counted
	}
	n := all[0].base
	for e, c := range h.changes {
		if counted.has(e) {
			n += c.delta
		}
	}
	return n
}

// applyOp applies op to the versions that survive the changes in seen.
func (h *history) applyOp(seen changeSet, op *unkai.Op, env causal.Env) (after []value, delta int64, changed bool) {
	all, index := h.survivingVersions(seen), len(h.changes)
	for _, g := range h.groupSiblings(all, env.Flush.Epoch) {
		if g.expiry == 0 || g.expiry > env.Now {
			continue
		}
		changed = true
		for _, v := range g.values {
			all = slices.DeleteFunc(all, func(w value) bool { return w.value == v.value })
			all = append(all, value{madeBy: index, value: v.value, epoch: v.epoch, tombstone: true})
		}
	}
	read := h.groupSiblings(all, env.Flush.Epoch)
	written := value{madeBy: index, value: index, epoch: env.Epoch, text: string(op.Value), expiry: op.Expiry}
	switch {
	case op.Kind == unkai.Set:
		if len(read) == 0 && written.text == "0" {
			written.isCounter = true
		}
	case op.Kind == unkai.Get || len(read) == 0:
		return all, 0, changed
	case op.Kind == unkai.Delete:
		written.tombstone, written.text = true, ""
	case op.Kind == unkai.Touch:
		if read[0].expiry == op.Expiry {
			return all, 0, changed
		}
		for _, g := range read {
			for _, v := range g.values {
				same := func(w value) bool { return w.value == v.value }
				if i := slices.IndexFunc(all, same); all[i].madeBy != index {
					all = slices.DeleteFunc(all, same)
					v.madeBy, v.expiry = index, op.Expiry
					all = append(all, v)
				}
			}
		}
		return all, 0, true
	default: // arithmetic
		g := read[0]
		n, err := strconv.ParseInt(g.text, 10, 64)
		if err != nil {
			return all, 0, changed
		}
		written.isCounter, written.origin, written.base = true, fmt.Sprint("from ", g.newest.value), n
		raw := n
		if g.newest.isCounter {
			raw = h.total(g.values)
			written.origin, written.base = g.newest.origin, g.newest.base
			for _, v := range g.values {
				written.counted |= v.counted
			}
		}
		delta = int64(op.Delta)
		if op.Kind == unkai.Decrement {
			delta = -min(delta, max(raw, 0))
		}
		written.counted |= 1 << index
		written.text, written.expiry = fmt.Sprint(max(raw+delta, 0)), g.expiry
	}
	return []value{written}, delta, true
}

// expectedSiblings formats the siblings that a node must return after seeing s.
func (h *history) expectedSiblings(s changeSet, flushEpoch unkai.Epoch) string {
	var b strings.Builder
	for _, g := range h.groupSiblings(h.survivingVersions(s), flushEpoch) {
		fmt.Fprintf(&b, "%s until %d; ", g.text, g.expiry)
	}
	return b.String()
}

func actualSiblings(r *causal.Record, flushEpoch unkai.Epoch) string {
	var b strings.Builder
	for _, it := range r.Siblings(nil, causal.Flush{Epoch: flushEpoch}) {
		fmt.Fprintf(&b, "%s until %d; ", strings.TrimRight(string(it.Value), " "), it.Expiry)
	}
	return b.String()
}
