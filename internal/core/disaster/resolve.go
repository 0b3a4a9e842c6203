package disaster

import (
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
	// A purge raises the minimum ballot to the tombstone's, which is above the value's. The holders
	// still have the value, so the purges that they have seen were those of other keys.
	seenByHolders := versions[newest].Accepted
	for i, c := range b.Copies {
		if versions[i].Accepted == 0 {
			continue
		}
		if c.Condition == Intact {
			return newest, false // No tombstone is purged before every replica has it.
		}
		seenByHolders = max(seenByHolders, c.MinBallot)
	}
	for i, c := range b.Copies {
		if versions[i].Accepted == 0 && c.WitnessUpTo >= versions[newest].Epoch && c.MinBallot > seenByHolders {
			return newest, true
		}
	}
	return newest, b.Covered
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
