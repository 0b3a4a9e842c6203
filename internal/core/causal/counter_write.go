package causal

import (
	"math"
	"slices"
	"strconv"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// This file gives a new value its counter, and removes the counters that the value replaces.

func isArithmetic(op *kv.Op) bool { return op.Kind == kv.Increment || op.Kind == kv.Decrement }

// writeCounter sets the counter of v, the new value of r. It adds the removals to the record's context.
// The write continues a counter if it is an incr or decr of a live sibling (w.target). Any other write may start one.
func (env *Env) writeCounter(v *Version, r *Record, w *write, res *kv.Result) {
	if !v.Tombstone && w.exists && isArithmetic(w.op) {
		env.applyArithmetic(v, r, w, res)
		return
	}
	env.removeReplaced(r, w, nil)
	if v.Tombstone || len(w.op.Beside) > 0 {
		return
	}
	// Restored marks a total that was copied from a backup or another server. LacksLineages means that the cluster may
	// have nodes of a release that cannot read such a counter.
	isRestored := w.op.Restored && !env.LacksLineages
	base, ok := findFirstValue(w.op, isRestored, v.Item.Value)
	if !ok {
		return
	}
	var delta int64
	if w.op.Kind == kv.Increment && w.op.Delta == uint64(base) { // The first value is the first increment
		base, delta = 0, base
	}
	v.Counter = &Counter{Base: base, Start: env.Dot, StartedAt: env.Clock}
	if isRestored && base != 0 {
		v.Counter.Origin = restoredOrigin
	}
	v.Counter.Lanes = env.addIncrement(nil, r, w, delta)
}

// findFirstValue returns the first value of the counter that a write starts, if it starts one. A set of a number other
// than 0 stays plain. Its node may only have missed the key, and the set must then replace the counter instead of
// joining it.
func findFirstValue(op *kv.Op, isRestored bool, raw []byte) (int64, bool) {
	_, value := terms.SplitRawValue(raw)
	if string(value) == "0" {
		return 0, true
	}
	createsOnly := op.Kind == kv.Add || isArithmetic(op)
	if !createsOnly && !isRestored {
		return 0, false
	}
	n, ok := parseNumber(raw)
	return n, ok && string(value) == strconv.FormatInt(n, 10)
}

// applyArithmetic continues the target's counter in v, the result of an incr or decr. A number that does not fit in an
// int64 stays plain.
func (env *Env) applyArithmetic(v *Version, r *Record, w *write, res *kv.Result) {
	old := w.target.asCounter()
	if old == nil || !canAdd(old, w.op) {
		env.removeReplaced(r, w, nil)
		return
	}
	c := *old
	c.IsRevised = false
	if c.Start == 0 { // The client now counts from this first value, so the change counts as its start
		if c.Origin == restoredOrigin {
			c.Origin, c.Base = 0, 0
		}
		c.Start = env.Dot
	}
	// If the counter is the record's only version, the write keeps all of its lanes and has nothing to remove. Only
	// then may it combine the lanes that have ended.
	if len(r.Versions) == 1 && r.Versions[0].Counter != nil {
		c.Lanes = c.Lanes.compact(r.Seen.Watermark)
	} else {
		c.Lanes = env.removeReplaced(r, w, c.Lanes)
	}
	if len(c.Lanes) >= maxLanes {
		env.removeReplaced(r, w, nil)
		return
	}
	total, delta := c.total(), int64(w.op.Delta)
	if w.op.Kind == kv.Decrement {
		delta = -int64(min(w.op.Delta, uint64(max(total, 0))))
	}
	c.Lanes = env.addIncrement(c.Lanes, r, w, delta)
	v.Counter = &c
	if total < 0 || len(r.Versions) > 1 { // command.Env.Apply may have seen another number
		correctResult(v, res, c.total())
	}
}

// canAdd reports whether the result of an incr or decr fits in an int64.
func canAdd(c *Counter, op *kv.Op) bool {
	return op.Kind == kv.Decrement || (op.Delta <= math.MaxInt64 && !sumOverflows(c.total(), int64(op.Delta)))
}

// correctResult makes total the value of v and the result of its incr or decr.
func correctResult(v *Version, res *kv.Result, total int64) {
	if res.Number == uint64(max(total, 0)) {
		return
	}
	v.Item.Value = formatNumber(total, v.Item.Value)
	res.Number = uint64(max(total, 0))
	res.Item = v.Item
	_, res.Item.Value = terms.SplitRawValue(v.Item.Value)
	res.Size = len(res.Item.Value)
}

// removeReplaced removes the increments of the versions that a write replaces, except for the lanes that it keeps.
//
// It returns those lanes. If a replaced sibling has a longer version of one, the result has that version. The lane's
// proposer would otherwise continue it from the shorter one, and two records would disagree about its prefixes.
// A write that is based on only one of several siblings (w.keepsOthers) replaces only the versions of that sibling.
func (env *Env) removeReplaced(r *Record, w *write, kept Lanes) Lanes {
	var removals []Removal
	var longer []Lane
	remove := func(v *Version, l Lane) {
		i, isKept := kept.findOverlap(&l)
		switch {
		case !isKept:
			removals = append(removals, removalOf(l, env.Dot))
		case v.Legacy != nil: // A conversion must not change the value
		case kept[i].First == l.First && kept[i].Added.Last < l.Added.Last:
			longer = append(longer, l)
		}
	}
	for i := range r.Versions {
		v := &r.Versions[i]
		if w.keepsOthers && !w.target.hasVersion(v, env.Flush) {
			continue
		}
		for _, m := range convertRemoval(v.LegacyRemoval, env.Dot) {
			if l := (Lane{Seat: m.Seat, First: m.First, Added: m.Prefix}); !kept.overlaps(l) {
				removals = append(removals, m)
			}
		}
		if c := v.storedCounter(); c != nil {
			for _, l := range c.Lanes {
				remove(v, l)
			}
		}
	}
	r.Seen.Removals = r.Seen.Removals.union(removals)
	if len(longer) > 0 {
		kept = normalizeLanes(slices.Concat(kept, longer))
	}
	kept, _ = r.Seen.Removals.applyTo(kept)
	return kept
}

// applyOwnRemovals revises the siblings that a write has kept. They may share lanes with the one that it has replaced.
func (r *Record) applyOwnRemovals() {
	if r.HasCounters() {
		r.convertVersions()
		r.reviseCounters(func(*Counter) bool { return false })
	}
}

// addIncrement returns the lanes with this change's increment. Together with the context's removals and the siblings
// that w keeps, they must be all that the record knows of this node's lanes.
//
// The node continues its last lane if the record has that lane's last increment, also after a removal. Resets thus add
// no lanes. The record has it if the node has lost no later change (Env.CompleteSince), or if the watermark covers
// such changes. A lane must not grow past a later increment in a sibling, because a removal would then cover both.
func (env *Env) addIncrement(lanes Lanes, r *Record, w *write, delta int64) Lanes {
	seen := &r.Seen
	seat, covered := env.Dot.Seat(), coveredCounter(seen.Watermark, env.Dot.Seat())
	end, _ := slices.BinarySearchFunc(lanes, Lane{Seat: seat, First: math.MaxUint64}, compareLanes)
	var last Lane
	at := end
	if end > 0 && lanes[end-1].Seat == seat {
		last, at = lanes[end-1], end-1
	}
	canContinue := at < end
	if m := seen.Removals.findLast(seat, math.MaxUint64); m != nil && m.Last >= last.Added.Last {
		last, at = Lane{seat, m.First, m.Prefix, m.Prefix}, end
		canContinue = m.Last > covered // A later part of the lane may have been purged otherwise
	}
	isComplete := env.CompleteSince <= max(last.Added.Last, covered)
	isOvertaken := w.keepsOthers && r.hasIncrementAfter(seat, last.Added.Last)
	if canContinue && isComplete && !isOvertaken && !sumOverflows(last.liveSum(), delta) {
		last.Added = Prefix{env.Dot.Counter(), last.Added.Sum + delta}
	} else {
		last, at = env.newLane(delta), end
	}
	out := make(Lanes, 0, at+1+len(lanes)-end)
	return append(append(append(out, lanes[:at]...), last), lanes[end:]...)
}

// hasIncrementAfter reports whether a version has an increment of the seat above a counter.
func (r *Record) hasIncrementAfter(seat kv.Seat, counter uint64) bool {
	isLater := func(l Lane) bool { return l.Seat == seat && l.Added.Last > counter }
	return slices.ContainsFunc(r.Versions, func(v Version) bool {
		c := v.storedCounter()
		return c != nil && slices.ContainsFunc(c.Lanes, isLater)
	})
}

func (env *Env) newLane(delta int64) Lane {
	n := env.Dot.Counter()
	return Lane{Seat: env.Dot.Seat(), First: n, Added: Prefix{n, delta}}
}
