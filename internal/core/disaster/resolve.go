package disaster

import (
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/register"
)

// ResolveStrong returns the index of the newest version of a strong key. versions has one element
// per copy, which is zero if the copy has no record. deleted means that the key was deleted after
// that version, and that its tombstone was purged.
func (b *Bucket) ResolveStrong(versions []register.State) (newest int, deleted bool) {
	for i, v := range versions {
		if v.IsNewerThan(versions[newest].Epoch, versions[newest].Accepted) {
			newest = i
		}
	}
	var holders []Copy
	for i, c := range b.Copies {
		if versions[i].Accepted != 0 {
			holders = append(holders, c)
		}
	}
	if slices.ContainsFunc(holders, func(c Copy) bool { return c.Condition == Intact }) {
		return newest, false // No tombstone is purged before every replica has it.
	}
	for i, c := range b.Copies {
		if versions[i].Accepted == 0 && c.hasPurged(versions[newest], holders) {
			return newest, true
		}
	}
	return newest, b.Covered
}

// hasPurged reports whether c lacks a key because it has purged its tombstone, which raises the
// minimum ballot above the value's. Purged promises raise it too, so that alone proves nothing. Every
// holder must also be a snapshot of a node that ran on, and so could have confirmed the purge.
func (c *Copy) hasPurged(version register.State, holders []Copy) bool {
	for _, h := range holders {
		if h.Condition != Outdated || !slices.Contains(h.SeenLaterBy, c.Node) {
			return false
		}
	}
	return c.WitnessUpTo >= version.Epoch && c.MinBallot > version.Accepted
}

// ResolveEventual merges the records of an always-writable key, of which there is one per copy. The
// result has no versions if the key was deleted and its tombstone was purged.
func (b *Bucket) ResolveEventual(records []causal.Record) (merged causal.Record) {
	for i, holder := range b.Copies {
		r := records[i]
		if len(r.Versions) == 0 {
			continue
		}
		for j, witness := range b.Copies {
			isAhead := witness.Watermark.Max(holder.Watermark) != holder.Watermark
			if holder.Condition != Intact && witness.WitnessUpTo != 0 && isAhead {
				r = causal.Merge(r, records[j].WithWatermark(witness.Watermark))
			}
		}
		merged = causal.Merge(merged, r)
	}
	return merged
}
