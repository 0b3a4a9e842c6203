package causal

import (
	"slices"

	"unkai"
	"unkai/internal/core/command"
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
	Epoch unkai.Epoch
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
	Result   unkai.Result
}

// Apply applies op to the record's winning sibling, as command.Env.Apply does to an item. An
// operation that replaces the winner replaces all siblings, unless it derives its value from one (swap.go).
//
// A touch or an expiration creates a new version of the same value: it has a new Dot and the old ValueDot.
// Record.Versions is sorted by ValueDot. A version counts as replaced if Seen has its dot and Versions lacks it.
func (env Env) Apply(r Record, op *unkai.Op, scratch []byte) (Outcome, []byte) {
	var buf [4]sibling
	live := r.appendSiblings(buf[:0], env.Flush)
	var winner sibling // Zero if the key is absent
	if len(live) > 0 {
		winner = live[0]
	}
	read := findReadSibling(live, op) // Before expired siblings change the positions
	versions, expired := r.Versions, false
	if r.HasExpiredVersion(env.Flush, env.Now) {
		versions = env.expireValues(r.Versions, live)
		expired = true
		unexpired := Record{Versions: versions}
		if remaining := unexpired.appendSiblings(nil, env.Flush); len(remaining) > 0 {
			live, winner = remaining, remaining[0]
		} else {
			live = nil // command.Env.Apply gets the old winner and finds it expired
		}
	}
	target := winner
	hasReadOne := read != nil && !env.isExpired(*read)
	if hasReadOne {
		target = *read
		target.item.CAS = op.CAS
	}
	keepsSiblings := len(live) > 1 && replacesOneSibling(op, hasReadOne)
	replacesHandedOff := len(env.HandedOff.Intervals) > 0 && Overwrites(op)
	// The key may be absent here only because this node has handed off its value.
	recordsDeletes := env.RecordsDeletes || replacesHandedOff
	itemEnv := command.Env{
		Now:              env.Now,
		CAS:              uint64(env.Dot),
		MaxValueLen:      env.MaxValueLen,
		RecordsDeletes:   recordsDeletes,
		ChangedSinceLoss: env.ChangedSinceLoss,
	}
	for i := 1; i < len(live) && !keepsSiblings; i++ {
		itemEnv.UnseenBytes += len(live[i].item.Value) // Size limits credit a write for the siblings it replaces
	}
	out, scratch := itemEnv.Apply(target.item, op, scratch)
	outcome := Outcome{Record: r, Changed: out.Changed || expired, Replaced: out.Replaced, Result: out.Result}
	staysAbsent := len(live) == 0 && !out.Item.Exists()
	mustRecordDelete := recordsDeletes && op.Kind == unkai.Delete
	switch {
	case !outcome.Changed:
		return outcome, scratch
	case !out.Changed, staysAbsent && !mustRecordDelete:
		// The only change is that of expireValues.
	case len(live) > 0 && (op.Kind == unkai.Get || op.Kind == unkai.Touch):
		versions = env.touchValues(versions, live, op, out.Item)
	default:
		v := Version{Dot: env.Dot, ValueDot: env.Dot, Epoch: env.Epoch, Tombstone: !out.Item.Exists(), Item: out.Item}
		env.stampVersion(&v, &r.Seen, Attempt(op.Attempt))
		w := write{op: op, keepsSiblings: keepsSiblings}
		if len(live) > 0 {
			w.target = &target
		}
		env.writeCounter(&v, &r, w, &outcome.Result)
		if keepsSiblings {
			r.Versions = env.replaceSibling(versions, &target, &winner, v)
			r.applyOwnRemovals()
			versions = r.Versions
			outcome.Result.Item.CAS = r.CAS()
			break
		}
		versions = []Version{v}
		if replacesHandedOff {
			r.Seen = r.Seen.Union(env.HandedOff)
		}
		if !v.Tombstone && len(op.Beside) > 0 && (op.Kind == unkai.Set || op.Kind == unkai.Add) {
			outcome.Record = env.recordWithSiblings(v, r.Seen, op)
			outcome.Result.Item.CAS = outcome.Record.CAS()
			outcome.Result.Siblings = make([]unkai.Item, len(op.Beside)) // Tells the client how many were stored
			return outcome, scratch
		}
	}
	outcome.Record = Record{Versions: versions, Seen: r.Seen.withDot(env.Dot, env.CompleteSince)}
	return outcome, scratch
}

// Overwrites reports whether the client means op to replace any earlier value, including one that it has
// not read.
func Overwrites(op *unkai.Op) bool {
	isPlainDelete := op.Kind == unkai.Delete && !op.Invalidate && !op.DropValue && !op.Evict
	return (op.Kind == unkai.Set || isPlainDelete) && !op.Compare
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
	isFarFromClock := n >= env.Clock+unkai.Stride || n+unkai.Stride < env.Clock
	if env.Clock != 0 && isFarFromClock {
		v.Clock = env.Clock
	}
	if a.isRetry() {
		seen.Retries = unionRetries(seen.Retries, []Retry{{a, env.Dot}})
	}
}

// recordWithSiblings returns the record for a write that also stores op.Beside, as the restore of a backup does.
// Those siblings get the dots before the winner's. All values are stored as plain ones, including the winner.
func (env *Env) recordWithSiblings(winner Version, seen Context, op *unkai.Op) Record {
	siblings := op.Beside
	versions := make([]Version, 0, len(siblings)+1)
	for i := range siblings {
		it := siblings[len(siblings)-1-i]
		dot := unkai.MakeBallot(env.Dot.Counter()-uint64(len(siblings)-i), env.Dot.Seat())
		it.CAS = uint64(dot)
		it.Expiry = command.CapExpiry(op, it.Expiry)
		v := Version{Dot: dot, ValueDot: dot, Epoch: env.Epoch, Item: it, Attempt: winner.Attempt, Clock: winner.Clock}
		versions = append(versions, v)
		seen = seen.withDot(dot, env.CompleteSince)
	}
	return Record{Versions: append(versions, winner), Seen: seen.withDot(env.Dot, env.CompleteSince)}
}

func (env *Env) isExpired(s sibling) bool { return s.item.Expiry != 0 && s.item.Expiry <= env.Now }

// expireValues replaces each value that has an expired version. A sibling expires at the latest expiration time of its
// versions. If that time has passed, the value becomes a tombstone. The tombstone is a version of the same value, so
// the value survives if another node touched it concurrently. Otherwise the value gets that time.
func (env *Env) expireValues(versions []Version, live []sibling) []Version {
	out := make([]Version, 0, len(versions))
	for len(versions) > 0 {
		var value Record
		value.Versions, versions = splitFirstValue(versions)
		visible := value.appendSiblings(nil, env.Flush)
		i := -1
		if len(visible) > 0 {
			i = slices.IndexFunc(live, func(s sibling) bool { return s.hasVersion(visible[0].newest, env.Flush) })
		}
		switch {
		case i >= 0 && env.isExpired(live[i]):
			out = append(out, env.expiredVersion(&visible[0], &value.Versions[0], live[i].item.Expiry))
		case i >= 0 && value.HasExpiredVersion(env.Flush, env.Now):
			out = append(out, env.renewedVersion(&visible[0], live[i].item.Expiry))
		default:
			out = append(out, value.Versions...)
		}
	}
	return out
}

// expiredVersion returns the tombstone of a single value with the first version first.
func (env *Env) expiredVersion(value *sibling, first *Version, expiry int64) Version {
	tombstone := first.asTombstone()
	tombstone.Dot = env.Dot
	tombstone.LegacyRemoval = first.LegacyRemoval // The next write converts it
	if value.counter != nil {
		c := *value.counter
		c.ExpiredAt = expiry
		tombstone.Counter = &c
		tombstone.Clock = value.newest.Clock // A flush must still be able to tell whether the counter is late
	}
	return tombstone
}

// renewedVersion returns a new version of a single value, with another expiration time.
func (env *Env) renewedVersion(value *sibling, expiry int64) Version {
	v := *value.newest
	v.Dot = env.Dot
	v.Item = value.item
	v.Item.Expiry = expiry
	v.Counter, v.Legacy = value.counter, value.legacy
	return v
}

// splitFirstValue separates the versions of the first value from the others.
func splitFirstValue(versions []Version) (first, others []Version) {
	n := 1
	for n < len(versions) && versions[n].ValueDot == versions[0].ValueDot {
		n++
	}
	return versions[:n], versions[n:]
}

// touchValues creates new versions of the live values. The winner gets the expiration time and the Won flag of the
// item it. Its siblings get the expiration time if op sets one. Tombstones and flushed values are unchanged,
// because another node may still touch their values.
func (env *Env) touchValues(versions []Version, live []sibling, op *unkai.Op, it unkai.Item) []Version {
	out := make([]Version, 0, len(versions))
	touchesAll := op.Retouch || op.Kind != unkai.Get
	for len(versions) > 0 {
		var value Record
		value.Versions, versions = splitFirstValue(versions)
		visible := value.appendSiblings(nil, env.Flush)
		isTouched := len(visible) > 0 && (touchesAll || live[0].hasVersion(visible[0].newest, env.Flush))
		if !isTouched {
			out = append(out, value.Versions...)
			continue
		}
		v := env.renewedVersion(&visible[0], it.Expiry)
		if live[0].hasVersion(&v, env.Flush) {
			v.Item.Won = it.Won
		}
		out = append(out, v)
	}
	return out
}
