package disaster

import (
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
)

// This file decides the value of one key from the surviving copies of its bucket (plan.go). The newest
// version usually wins. However, a copy that lacks the key may have purged its tombstone, and an older
// version on another copy must then not return. A holder is a copy that has the key. A witness is a copy
// whose lack of the key is evidence of a delete. A purge raises the bucket's minimum ballot, or its
// watermark for always-writable keys.

// Verdict states whether a key was deleted after its newest version, and its tombstone purged.
type Verdict uint8

// The verdicts, in the order of the evidence for a delete.
const (
	NotDeleted      Verdict = iota // No copy suggests a delete
	MaybeDeleted                   // A complete copy has either missed the version or purged it
	ProbablyDeleted                // A later copy has seen purges that the snapshots with the key have not
	Deleted                        // The version was deleted or never acknowledged
)

// Survives reports whether the newest version is the key's value.
func (v Verdict) Survives() bool { return v <= MaybeDeleted }

// ResolveStrong returns the index of the newest version of a strong key. versions has one element
// per copy, which is zero if the copy has no record. A recovery and the offline export both use it.
func (b *Bucket) ResolveStrong(versions []register.State) (newest int, _ Verdict) {
	var holders []*Copy
	for i, v := range versions {
		if v.IsNewerThan(versions[newest].Epoch, versions[newest].Accepted) {
			newest = i
		}
		if v.Accepted != 0 {
			holders = append(holders, &b.Copies[i])
		}
	}
	// An intact copy that lacks the key is a witness, and b.Quorum witnesses cannot all have missed an acknowledged
	// write. However, no tombstone is purged before every replica has it, so an intact holder speaks against a delete.
	// If there is one, a copy is a witness only if its minimum ballot also suggests a purge.
	hasIntactHolder := slices.ContainsFunc(holders, func(c *Copy) bool { return c.Condition == Intact })
	verdict, witnesses := NotDeleted, 0
	for i := range b.Copies {
		c := &b.Copies[i]
		if versions[i].Accepted != 0 {
			continue
		}
		mayHavePurged := c.mayHavePurged(versions[newest])
		if c.Condition == Intact && (mayHavePurged || !hasIntactHolder) {
			witnesses++
		}
		if mayHavePurged && c.isLaterThan(holders) {
			verdict = ProbablyDeleted
		} else if mayHavePurged {
			verdict = max(verdict, MaybeDeleted)
		}
	}
	if b.Quorum > 0 && witnesses >= b.Quorum {
		return newest, Deleted
	}
	return newest, verdict
}

// mayHavePurged reports whether c's minimum ballot is above a version's, as after a purge of its tombstone. Purged
// promises raise it too, so that alone proves nothing. c is a witness only for versions up to the epoch WitnessUpTo,
// which is 0 if c may lack records for other reasons, such as damage.
func (c *Copy) mayHavePurged(version register.State) bool {
	return c.WitnessUpTo >= version.Epoch && c.MinBallot > version.Accepted
}

// isLaterThan reports whether c can have purged a tombstone that none of the holders shows. A purge needs the
// confirmation of every replica, so each holder must be one of two kinds. Either it is a snapshot whose node c saw
// running later, when it may have confirmed the purge, or its node was no longer a replica (HasMissedPurges).
func (c *Copy) isLaterThan(holders []*Copy) bool {
	return !slices.ContainsFunc(holders, func(h *Copy) bool {
		hasRunOn := h.Condition == Outdated && slices.Contains(h.SeenLaterBy, c.Node)
		return !hasRunOn && !h.HasMissedPurges
	})
}

// QuorumOf returns the Quorum of bucket b. After a loss, its replicas may all lack an acknowledged write.
func QuorumOf(top *topology.Topology, b kv.Bucket) int {
	if top.DataLoss.Suspect.Has(b) || top.DataLoss.Lost.Has(b) {
		return 0
	}
	return top.CoveringReplicas(b)
}

// ResolveEventual merges the records of an always-writable key, of which there is one per copy. The
// result has no versions if the key was deleted and its tombstone was purged. flush is the key's last flush.
//
// Every replica has merged the acknowledged changes that a watermark covers. So an intact holder already reflects
// the purged deletes, but another holder may predate those of a witness with a higher watermark. The merge with
// WithWatermark drops the holder's versions below that watermark that the witness lacks.
func (b *Bucket) ResolveEventual(records []causal.Record, flush causal.Flush) (merged causal.Record) {
	receiver := causal.Receiver{Watermark: b.Bounds().Watermark, Flush: flush}
	for i, holder := range b.Copies {
		r := records[i]
		if len(r.Versions) == 0 {
			continue
		}
		for j, witness := range b.Copies {
			isAhead := witness.Watermark.Max(holder.Watermark) != holder.Watermark
			if holder.Condition != Intact && witness.WitnessUpTo != 0 && isAhead {
				r = receiver.Merge(r, records[j].WithWatermark(witness.Watermark))
			}
		}
		merged = receiver.Merge(merged, r)
	}
	return merged
}
