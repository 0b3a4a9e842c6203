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

// set of changes, by their numbers. The model remembers for each change all that it had
// seen, and nobody forgets anything: it knows neither contexts nor watermarks.
type events uint64

func (s events) has(e int) bool { return s>>e&1 != 0 }

// change is one that was made, with what it had seen and what it left.
type change struct {
	dot   causal.Dot
	seen  events
	after []value
	delta int64 // by arithmetic
	acked bool
}

// value is a version, as the model has it.
type value struct {
	made, value int // changes
	epoch       unkai.Epoch
	empty       bool
	text        string
	expiry      int64
	// A number: where counting began, from what, and by which changes.
	counts  bool
	origin  string
	base    int64
	counted events
}

// history is all that ever happened to a key.
type history struct {
	changes []*change
	void    events // never acknowledged, and passed by a watermark
}

// standing is what is left of what the changes in s have written: what no change has
// replaced that had seen it.
func (h *history) standing(s events) (out []value) {
	s &^= h.void
	for e := range h.changes {
		if !s.has(e) {
			continue
		}
		for _, v := range h.changes[e].after {
			if v.made == e && !h.replaced(v, s) {
				out = append(out, v)
			}
		}
	}
	return out
}

func (h *history) replaced(v value, s events) bool {
	for f := range h.changes {
		if !s.has(f) {
			continue
		}
		c := h.changes[f]
		same := func(w value) bool { return w.made == v.made && w.value == v.value }
		if c.seen.has(v.made) && !slices.ContainsFunc(c.after, same) {
			return true
		}
		if c.seen.has(v.value) && !slices.ContainsFunc(c.after, func(w value) bool { return w.value == v.value }) {
			return true
		}
	}
	return false
}

// group is what is read as one.
type group struct {
	values []value
	newest value
	epoch  unkai.Epoch
	text   string
	expiry int64
}

func (h *history) read(all []value, flushed unkai.Epoch) (out []group) {
	for _, v := range all {
		if v.empty || v.epoch < flushed {
			continue
		}
		at := slices.IndexFunc(out, func(g group) bool {
			return slices.ContainsFunc(g.values, func(w value) bool {
				return w.value == v.value || w.counts && v.counts && w.origin == v.origin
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
		if g.text = g.newest.text; g.newest.counts {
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
	var counted events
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

// apply is what op does to what the changes in seen have left.
func (h *history) apply(seen events, op *unkai.Op, law causal.Env) (after []value, delta int64, changed bool) {
	all, me := h.standing(seen), len(h.changes)
	for _, g := range h.read(all, law.FlushEpoch) {
		if g.expiry == 0 || g.expiry > law.Now {
			continue
		}
		changed = true
		for _, v := range g.values {
			all = slices.DeleteFunc(all, func(w value) bool { return w.value == v.value })
			all = append(all, value{made: me, value: v.value, epoch: v.epoch, empty: true})
		}
	}
	read := h.read(all, law.FlushEpoch)
	wrote := value{made: me, value: me, epoch: law.Epoch, text: string(op.Value), expiry: op.Expiry}
	switch {
	case op.Kind == unkai.Set:
		if len(read) == 0 && wrote.text == "0" {
			wrote.counts = true
		}
	case op.Kind == unkai.Get || len(read) == 0:
		return all, 0, changed
	case op.Kind == unkai.Delete:
		wrote.empty, wrote.text = true, ""
	case op.Kind == unkai.Touch:
		if read[0].expiry == op.Expiry {
			return all, 0, changed
		}
		for _, g := range read {
			for _, v := range g.values {
				same := func(w value) bool { return w.value == v.value }
				if i := slices.IndexFunc(all, same); all[i].made != me {
					all = slices.DeleteFunc(all, same)
					v.made, v.expiry = me, op.Expiry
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
		wrote.counts, wrote.origin, wrote.base = true, fmt.Sprint("from ", g.newest.value), n
		raw := n
		if g.newest.counts {
			raw = h.total(g.values)
			wrote.origin, wrote.base = g.newest.origin, g.newest.base
			for _, v := range g.values {
				wrote.counted |= v.counted
			}
		}
		delta = int64(op.Delta)
		if op.Kind == unkai.Decrement {
			delta = -min(delta, max(raw, 0))
		}
		wrote.counted |= 1 << me
		wrote.text, wrote.expiry = fmt.Sprint(max(raw+delta, 0)), g.expiry
	}
	return []value{wrote}, delta, true
}

// expects is what should be read by who has seen s, and shows what is.
func (h *history) expects(s events, flushed unkai.Epoch) string {
	var b strings.Builder
	for _, g := range h.read(h.standing(s), flushed) {
		fmt.Fprintf(&b, "%s until %d; ", g.text, g.expiry)
	}
	return b.String()
}

func shows(r *causal.Record, flushed unkai.Epoch) string {
	var b strings.Builder
	for _, it := range r.Siblings(nil, flushed) {
		fmt.Fprintf(&b, "%s until %d; ", strings.TrimRight(string(it.Value), " "), it.Expiry)
	}
	return b.String()
}
