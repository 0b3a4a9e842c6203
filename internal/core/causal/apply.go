package causal

import (
	"slices"

	"unkai"
	"unkai/internal/core/command"
)

// Env is what a change needs to know beside the record.
type Env struct {
	// Now in milliseconds since 1970.
	Now int64
	// MaxValueLen is the longest value that may result, in bytes.
	MaxValueLen int
	// Dot of the change: never used for this key, above all that the record has
	// seen and all that this node has promised for the bucket. Each value that the
	// operation stores beside another one takes the counter before.
	Dot Dot
	// Epoch that this node knows: not before that of any node from which it has records.
	// Flushed is the epoch of the last flush_all.
	Epoch, FlushEpoch unkai.Epoch
	// CompleteSince is the counter from which on this node's records of the bucket have all
	// changes that it made of their keys. It rises to the highest counter used when the
	// process starts, when the node forgets a record of the bucket other than by
	// Forget, and when its store refuses a change that others may have taken.
	CompleteSince uint64
	// Clock is the counter that the clock gives now. It is 0 while the cluster's level does not
	// allow Version.Clock.
	Clock uint64
	// Stable says that the node has every change of the key and that no node has been unreachable
	// recently, so that no increment is likely to be waiting on another node.
	Stable bool
}

// Outcome is what Apply decided.
type Outcome struct {
	// Record that shall stand. Its values may alias the old record's, the
	// operation's, or the scratch buffer.
	Record Record
	// Changed says that Record is not what was there: it must be written and sent, and
	// Result holds only when it has been.
	Changed bool
	// Replaced says that there is a new item in the place of the old one.
	Replaced bool
	Result   unkai.Result
}

// Apply says what op makes of a record. It does to the winner what command.Apply does
// to an item; and whatever replaces the winner replaces its siblings, too.
func (l Env) Apply(r Record, op *unkai.Op, scratch []byte) (Outcome, []byte) {
	var few [4]sibling
	all := r.siblings(few[:0], l.FlushEpoch)
	var old sibling // the zero one: there is nothing
	if len(all) > 0 {
		old = all[0]
	}
	versions, expired := r.Versions, false
	if slices.ContainsFunc(all, l.expired) {
		versions, expired = l.expire(r.Versions, all), true
		left := Record{Versions: versions}
		if rest := left.siblings(nil, l.FlushEpoch); len(rest) > 0 {
			all, old = rest, rest[0]
		} else {
			all = nil // and command.Apply is shown the winner, which it finds expired
		}
	}
	out, scratch := command.Env{Now: l.Now, CAS: uint64(l.Dot), MaxValueLen: l.MaxValueLen}.Apply(old.item, op, scratch)
	done := Outcome{Record: r, Changed: out.Changed || expired, Replaced: out.Replaced, Result: out.Result}
	switch {
	case !done.Changed:
		return done, scratch
	case !out.Changed || len(all) == 0 && !out.Item.Exists():
		// Only what has expired is replaced.
	case len(all) > 0 && (op.Kind == unkai.Get || op.Kind == unkai.Touch):
		versions = l.retouch(&r.Seen, versions, all, op, out.Item)
	default:
		v := Version{Dot: l.Dot, ValueDot: l.Dot, Epoch: l.Epoch, Tombstone: !out.Item.Exists(), Item: out.Item}
		l.stamp(&v, &r.Seen, Attempt(op.Attempt))
		switch {
		case v.Tombstone:
		case len(all) == 0:
			v.Counter = l.begin(&r, out.Item.Value)
		case op.Kind == unkai.Increment || op.Kind == unkai.Decrement:
			l.add(&v, &old, &r.Seen, op, &done.Result)
		}
		versions = []Version{v}
		if !v.Tombstone && len(op.Beside) > 0 && (op.Kind == unkai.Set || op.Kind == unkai.Add) {
			done.Record = l.several(v, r.Seen, op.Beside)
			done.Result.Item.CAS = done.Record.CAS()
			done.Result.Siblings = make([]unkai.Item, len(op.Beside))
			return done, scratch
		}
	}
	done.Record = Record{Versions: versions, Seen: r.Seen.with(l.Dot, l.CompleteSince)}
	return done, scratch
}

// stamp records in a new value when it was written and by which attempt. It adds a retry to seen.
func (l *Env) stamp(v *Version, seen *Context, a Attempt) {
	if v.Tombstone {
		return
	}
	v.Attempt = a
	if n := l.Dot.Counter(); l.Clock != 0 && (n >= l.Clock+unkai.Stride || n+unkai.Stride < l.Clock) {
		v.Clock = l.Clock
	}
	if a.isRetry() {
		seen.Retries = unionRetries(seen.Retries, []Retry{{a, l.Dot}})
	}
}

// several is a record in which others stand beside the winner.
func (l *Env) several(winner Version, seen Context, beside []unkai.Item) Record {
	versions := make([]Version, 0, len(beside)+1)
	for i := range beside {
		it := beside[len(beside)-1-i]
		dot := unkai.MakeBallot(l.Dot.Counter()-uint64(len(beside)-i), l.Dot.Seat())
		it.CAS = uint64(dot)
		v := Version{Dot: dot, ValueDot: dot, Epoch: l.Epoch, Item: it, Attempt: winner.Attempt, Clock: winner.Clock}
		versions, seen = append(versions, v), seen.with(dot, l.CompleteSince)
	}
	winner.Counter = nil
	return Record{Versions: append(versions, winner), Seen: seen.with(l.Dot, l.CompleteSince)}
}

func (l *Env) expired(s sibling) bool { return s.item.Expiry != 0 && s.item.Expiry <= l.Now }

// expire puts an empty version in the place of each value that has expired. It is a
// version of the same value: if that was touched elsewhere it lives on.
func (l *Env) expire(versions []Version, all []sibling) []Version {
	out := make([]Version, 0, len(versions))
	for len(versions) > 0 {
		var one []Version
		one, versions = oneValue(versions)
		gone := func(v Version) bool {
			return !v.Tombstone && slices.ContainsFunc(all, func(s sibling) bool { return l.expired(s) && s.of(&v) })
		}
		if slices.ContainsFunc(one, gone) {
			out = append(out, Version{Dot: l.Dot, ValueDot: one[0].ValueDot, Epoch: one[0].Epoch, Tombstone: true})
		} else {
			out = append(out, one...)
		}
	}
	return out
}

// oneValue parts the versions of the first value from the others.
func oneValue(versions []Version) (one, others []Version) {
	n := 1
	for n < len(versions) && versions[n].ValueDot == versions[0].ValueDot {
		n++
	}
	return versions[:n], versions[n:]
}

// retouch makes new versions of the values that are read: of the winner with the expiry
// and the marks of it, of its siblings with the expiry, if op sets one. What is gone
// stays so, and may be touched elsewhere.
func (l *Env) retouch(seen *Context, versions []Version, all []sibling, op *unkai.Op, it unkai.Item) []Version {
	out := make([]Version, 0, len(versions))
	for len(versions) > 0 {
		var value Record
		value.Versions, versions = oneValue(versions)
		read := value.siblings(nil, l.FlushEpoch)
		if len(read) == 0 || !op.Retouch && op.Kind == unkai.Get && !all[0].of(read[0].newest) {
			out = append(out, value.Versions...)
			continue
		}
		v := *read[0].newest
		v.Dot, v.Item, v.Counter = l.Dot, read[0].item, read[0].counter
		if v.Item.Expiry = it.Expiry; all[0].of(&v) {
			v.Item.Won = it.Won
			if v.Counter != nil && all[0].oldest == all[0].newest.ValueDot {
				v.Counter = l.touch(v.Counter, seen)
			}
		}
		out = append(out, v)
	}
	return out
}
