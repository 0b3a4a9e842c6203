package causal

import (
	"slices"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
)

// This file applies a client's operation to the Record of an always-writable key. The node that coordinates
// the operation calls Env.Apply on its own record, and then replicates the result.

// Env holds the inputs of an operation other than the record.
type Env struct {
	// Now is the current time in Unix milliseconds.
	Now int64
	// MaxValueLen is the maximum length of a resulting value, in bytes.
	MaxValueLen int
	// Dot identifies the change. It must be new for this key, and above both the record's context
	// and every watermark that this node has promised for the bucket. Siblings stored by the same
	// operation use the preceding counters.
	Dot Dot
	// Epoch is this node's current epoch. It must be at least that of every node whose records it
	// has merged.
	Epoch kv.Epoch
	// Flush is the last flush that covered the key. Apply treats the values that it hides as absent.
	Flush Flush
	// CompleteSince is the counter from which this node's records of the bucket include all of its
	// own changes. It rises to the highest counter used when the process starts, when the node
	// drops a record of the bucket other than by Purge, and when its store rejects a change that
	// other nodes may have accepted.
	// The counters that the node has skipped since then identify no change of the key. Context.withDot may
	// therefore include them in one interval.
	CompleteSince uint64
	// Clock is the current time as a ballot counter.
	Clock uint64
	// COMPAT(0.9.0): LacksLineages means that the cluster is below topology.LineageLevel. That release cannot read
	// Version.Lineage, Version.InvalidatedBy or a restored counter.
	LacksLineages bool
	// HandedOff is the context of this node's earlier records of the key, which it has handed off. An
	// operation for which Overwrites is true replaces their versions too. Dot must be above it.
	HandedOff Context
	// These fields are those of command.Env. They keep the merge of a backup from restoring a key that was
	// written, deleted or flushed after the cluster lost data.
	RecordsDeletes   bool
	ChangedSinceLoss bool
}

// Outcome is the result of Apply.
type Outcome struct {
	// Record is the resulting record. Its values may alias the old record, the operation or the
	// scratch buffer.
	Record Record
	// Changed means that Record must be written and replicated before Result is valid.
	Changed bool
	// Replaced means that a new item replaced the old one.
	Replaced bool
	Result   kv.Result
}

// Apply applies op to the siblings that it is based on (basis.go), as command.Env.Apply does to an item.
//
// A version counts as replaced if Seen has its dot and Versions lacks it.
func (env Env) Apply(r Record, op *kv.Op, scratch []byte) (Outcome, []byte) {
	var buf [4]sibling
	r, changed := r.withoutSuperseded(env.Dot)
	before := r.appendSiblings(buf[:0], env.Flush)
	live := before
	if r.HasExpiredVersion(env.Flush, env.Now) {
		r.Versions, changed = env.expireValues(r.Versions, before), true
		live = r.appendSiblings(nil, env.Flush)
	}
	b := env.findBasis(op, before, live)
	itemEnv := command.Env{
		Now:         env.Now,
		CAS:         uint64(env.Dot),
		MaxValueLen: env.MaxValueLen,
		// The key may be absent here only because this node has handed off its value.
		RecordsDeletes:   env.RecordsDeletes || env.replacesHandedOff(op),
		ChangedSinceLoss: env.ChangedSinceLoss,
	}
	for i := 1; i < len(live) && !b.keepsOthers; i++ {
		itemEnv.UnseenBytes += len(live[i].item.Value) // Size limits credit a write for the siblings it replaces
	}
	out, scratch := itemEnv.Apply(b.target.item, op, scratch)
	outcome := Outcome{Replaced: out.Replaced, Result: out.Result}
	w := write{op: op, basis: b, item: out.Item}
	// A result that has already expired is a removal, unless a restore stores siblings with it, which may outlive it.
	if env.hasExpired(&out.Item) && len(op.Beside) == 0 {
		w.item = kv.Item{}
	}
	// With RecordsDeletes, the delete of an absent key reports a miss, but still writes a tombstone.
	recordsMiss := out.Changed && itemEnv.RecordsDeletes && op.Kind == kv.Delete && len(live) == 0
	keepsValue := w.item.Exists() && out.KeepsValue(op)
	switch {
	case out.Result.Status != kv.OK && !recordsMiss:
	case keepsValue && w.invalidates() && env.LacksLineages: // COMPAT(0.9.0): It needs a new value
		w.keepsOthers = len(live) > 1
		fallthrough
	case !keepsValue:
		env.writeValue(&r, &w, &outcome.Result)
		changed = true
	case out.Changed || (len(live) > 1 && !command.IsReadOnly(op)):
		// A touch that leaves its target unchanged can still change the expiration times of the other siblings.
		changed = env.renewValues(&r, &w, live, itemEnv) || changed
	}
	if changed {
		r.Seen = r.Seen.withDot(env.Dot, env.CompleteSince)
	}
	if changed && w.item.Exists() && len(r.Versions) > 1 {
		outcome.Result.Item.CAS = r.CAS() // The record's unique covers all of its values, not only the new one
	}
	outcome.Record, outcome.Changed = r, changed
	return outcome, scratch
}

// write describes an operation that has succeeded on its target.
type write struct {
	op *kv.Op
	basis
	item kv.Item // The result, or zero after a removal
}

// invalidates reports whether a write that keeps the value marks it as stale.
func (w *write) invalidates() bool { return w.op.Invalidate && w.op.Kind == kv.Delete }

func (env *Env) replacesHandedOff(op *kv.Op) bool {
	return len(env.HandedOff.Intervals) > 0 && Overwrites(op)
}

// writeValue replaces the basis of w with a new value or a tombstone.
func (env *Env) writeValue(r *Record, w *write, res *kv.Result) {
	v := Version{Dot: env.Dot, ValueDot: env.Dot, Epoch: env.Epoch, Tombstone: !w.item.Exists(), Item: w.item}
	env.stampVersion(&v, &r.Seen, Attempt(w.op.Attempt))
	if !v.Tombstone && w.exists && isDerived(w.op) && !isArithmetic(w.op) {
		v.Lineage = env.lineageOf(&w.target, &r.Seen)
	}
	env.writeCounter(&v, r, w, res)
	var kept []Version
	if w.keepsOthers {
		isReplaced := func(other Version) bool {
			return w.target.hasVersion(&other, env.Flush) || w.target.newest.descendsFrom(&other)
		}
		kept = slices.DeleteFunc(slices.Clone(r.Versions), isReplaced)
		// The client must read its own write, even if the clock of the last winner's node was ahead.
		if !v.Tombstone && env.Clock != 0 && v.writtenAt() < w.lastWrittenAt {
			v.Clock = w.lastWrittenAt
		}
	}
	if env.replacesHandedOff(w.op) {
		r.Seen = r.Seen.Union(env.HandedOff)
	}
	if !v.Tombstone && len(w.op.Beside) > 0 && (w.op.Kind == kv.Set || w.op.Kind == kv.Add) {
		kept = env.appendBeside(kept, &v, &r.Seen, w.op)
		res.Siblings = make([]kv.Item, len(w.op.Beside)) // Tells the client how many were stored
	}
	kept = append(kept, v)
	r.Versions = kept
	// If v does not list the target as an ancestor, the target and its ancestors count as overwritten. The other
	// siblings must then drop them from their lineages, or a late touch could bring them back (edit.go).
	if w.keepsOthers && len(v.Lineage) == 0 {
		r.reduceLineages(func(*Version) []Interval { return w.target.newest.family() })
	}
	if w.keepsOthers {
		r.applyOwnRemovals()
	}
}

// stampVersion records a new value's write time and attempt. It adds a retry to seen.
//
// The write time orders siblings. The dot supplies it unless its counter is far from the clock, as after a
// restart. A retry in seen cancels the earlier attempts at the same write, which another node may have applied
// (retry.go).
func (env *Env) stampVersion(v *Version, seen *Context, a Attempt) {
	if v.Tombstone {
		return
	}
	v.Attempt = a
	n := env.Dot.Counter()
	isFarFromClock := n >= env.Clock+kv.Stride || n+kv.Stride < env.Clock
	if env.Clock != 0 && isFarFromClock {
		v.Clock = env.Clock
	}
	if a.isRetry() {
		seen.Retries = unionRetries(seen.Retries, []Retry{{a, env.Dot}})
	}
}

// appendBeside appends the versions of op.Beside, which a restore stores with the winner, and adds their dots to seen.
// They get the dots before the winner's, and are plain values.
func (env *Env) appendBeside(versions []Version, winner *Version, seen *Context, op *kv.Op) []Version {
	for i, it := range slices.Backward(op.Beside) {
		dot := kv.MakeBallot(env.Dot.Counter()-uint64(i+1), env.Dot.Seat())
		it.CAS = uint64(dot)
		it.Expiry = command.CapExpiry(op, it.Expiry)
		v := Version{Dot: dot, ValueDot: dot, Epoch: env.Epoch, Item: it, Attempt: winner.Attempt, Clock: winner.Clock}
		versions = append(versions, v)
		*seen = seen.withDot(dot, env.CompleteSince)
	}
	return versions
}

func (env *Env) hasExpired(it *kv.Item) bool { return it.Expiry != 0 && it.Expiry <= env.Now }
