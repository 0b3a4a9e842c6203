package causal

import (
	"slices"

	"unkai/internal/core/command"
)

// A touch, an invalidation or an expiration creates a new version of the same value: it has a new Dot and the old
// ValueDot. Tombstones and flushed values are not renewed, because another node may still touch their values.

// mapValues calls replace for each live value. If replace returns true, its version takes the place of all versions of
// that value. replace gets those versions both combined (value) and as a record (of). live[i] is the sibling to which
// the value belongs, and which includes other values too if it is a sum of counters.
func (env *Env) mapValues(
	versions []Version, live []sibling, replace func(value *sibling, of *Record, i int) (Version, bool),
) []Version {
	out := make([]Version, 0, len(versions))
	for len(versions) > 0 {
		var value Record
		value.Versions, versions = splitFirstValue(versions)
		if visible := value.appendSiblings(nil, env.Flush); len(visible) > 0 {
			i := slices.IndexFunc(live, func(s sibling) bool { return s.hasVersion(visible[0].newest, env.Flush) })
			if i >= 0 {
				if v, ok := replace(&visible[0], &value, i); ok {
					value.Versions = []Version{v}
				}
			}
		}
		out = append(out, value.Versions...)
	}
	return out
}

// splitFirstValue separates the versions of the first value from the others.
func splitFirstValue(versions []Version) (first, others []Version) {
	n := 1
	for n < len(versions) && versions[n].ValueDot == versions[0].ValueDot {
		n++
	}
	return versions[:n], versions[n:]
}

// renewValues applies an operation that keeps the value to each sibling that it is based on. It reports whether one
// has changed.
func (env *Env) renewValues(r *Record, w *write, live []sibling, itemEnv command.Env) (changed bool) {
	invalidates := w.invalidates()
	// onOthers is the operation for the siblings other than w.target. Only the target's CAS unique is compared, and
	// only for the target can a meta command win the right to recache (kv.Item.Won).
	onOthers := *w.op
	onOthers.Compare, onOthers.Meta = false, false
	versions := env.mapValues(r.Versions, live, func(value *sibling, _ *Record, i int) (Version, bool) {
		old, it := live[i].item, w.item
		if !w.target.hasVersion(value.newest, env.Flush) {
			if w.keepsOthers {
				return Version{}, false
			}
			out, _ := itemEnv.Apply(old, &onOthers, nil)
			it = out.Item
			it.CAS = mixHash(it.CAS, uint64(value.newest.ValueDot)) | hashBit // Siblings must not share a unique
		}
		if !invalidates && it.Expiry == old.Expiry && it.Won == old.Won {
			return Version{}, false
		}
		v := env.renewedVersion(value, it.Expiry)
		v.Item.Won = it.Won
		if invalidates {
			v.Item.Stale, v.Item.CAS, v.InvalidatedBy = true, it.CAS, env.Dot
		}
		if len(v.Lineage) > 0 { // The next edit then needs no new interval
			if extended := env.addToLineage(v.Lineage, &r.Seen); len(extended) == len(v.Lineage) {
				v.Lineage = extended
			}
		}
		changed = true
		return v, true
	})
	r.Versions = versions
	return changed
}

// expireValues replaces each value that has an expired version. A sibling expires at the latest expiration time of its
// versions. If that time has passed, the value becomes a tombstone. The tombstone is a version of the same value, so
// the value survives if another node touched it concurrently. Otherwise the value gets that time.
func (env *Env) expireValues(versions []Version, live []sibling) []Version {
	return env.mapValues(versions, live, func(value *sibling, of *Record, i int) (Version, bool) {
		if env.hasExpired(&live[i].item) {
			return env.expiredVersion(value, &of.Versions[0], live[i].item.Expiry), true
		}
		return env.renewedVersion(value, live[i].item.Expiry), of.HasExpiredVersion(env.Flush, env.Now)
	})
}

// expiredVersion returns the tombstone of a single value that has expired. first is the value's oldest version. The
// tombstone keeps the lineage and the counter, because a concurrent touch can still extend the value.
func (env *Env) expiredVersion(value *sibling, first *Version, expiry int64) Version {
	tombstone := first.asTombstone()
	tombstone.Dot = env.Dot
	tombstone.Lineage = value.newest.Lineage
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
	v.InvalidatedBy = value.invalidatedBy
	v.Counter, v.Legacy = value.counter, value.legacy
	return v
}
