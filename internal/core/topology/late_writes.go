package topology

import (
	"slices"

	"unkai"
	"unkai/internal/core/causal"
)

// KeepsLateWrites reports whether a flush of prefix must spare the later writes of nodes that miss it.
// Only always-writable keys have such writes.
func (v *View) KeepsLateWrites(prefix []byte) bool {
	_, hasEventual := v.ModesOfPrefix(prefix)
	return hasEventual && v.FeatureLevel() >= lateWritesLevel
}

// AmendFlush adds late writes to the flushes of an earlier epoch.
func (t *Topology) AmendFlush(flushEpoch unkai.Epoch, late causal.LateWrites) Topology {
	next := t.cloneNext()
	t.AddLateWrites(&next, flushEpoch, late)
	return next
}

// AddLateWrites is AmendFlush for next, an unsealed successor of t.
func (t *Topology) AddLateWrites(next *Topology, flushEpoch unkai.Epoch, late causal.LateWrites) {
	if late.IsZero() {
		return
	}
	amend := func(prefix []byte, epoch unkai.Epoch, to *causal.LateWrites) {
		if epoch == flushEpoch && t.KeepsLateWrites(prefix) {
			to.Seats |= late.Seats
			to.After = max(to.After, late.After)
			next.LateWritesEpoch = next.Epoch
		}
	}
	amend(nil, next.FlushEpoch, &next.LateWrites)
	next.FlushedPrefixes = slices.Clone(next.FlushedPrefixes)
	for i := range next.FlushedPrefixes {
		f := &next.FlushedPrefixes[i]
		amend(f.Prefix, f.Epoch, &f.Late)
	}
}
