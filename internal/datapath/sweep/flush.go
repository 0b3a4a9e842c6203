package sweep

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// This file keeps the sweeper from removing the late writes (package causal) that must survive a flush.

// IsFlushed reports whether a flush has made a whole record obsolete. The record of an
// always-writable key must include its causal metadata.
func IsFlushed(top *topology.View, key []byte, rec *store.Record) bool {
	return top.IsFlushed(key, rec.Epoch) && (len(rec.CausalMeta) == 0 || !mayHaveLateWrite(top.FlushOf(key), rec))
}

// mayHaveLateWrite reports whether a record may hold a write that followed the flush, on a node that had missed
// it. Such a write has an earlier epoch, but survives; see causal.LateWrites.
func mayHaveLateWrite(flush causal.Flush, rec *store.Record) bool {
	if flush.Late.IsZero() {
		return false
	}
	decoded, err := store.DecodeCausal(rec)
	// A tombstone has no write time, and may have replaced a late value.
	mustStay := func(v causal.Version) bool { return v.Tombstone || !flush.Hides(&v) }
	return err != nil || slices.ContainsFunc(decoded.Versions, mustStay)
}

// maxAmendmentWait limits how long a pass waits for the amendment of a flush. That is the topology change which
// records the nodes that have missed the flush.
// After the wait, the pass refreshes the topology. If that fails, it keeps the record for a later pass.
const maxAmendmentWait = time.Second

// confirmFlush reports whether the pass may drop the flushed values of a record. A node can learn of a
// flush before it learns that the flush spares its late writes, so it first asks the managers.
func (w *sweepPass) confirmFlush(key []byte, rec *causal.Record) bool {
	isConfirmed := func() bool {
		confirmed := w.confirmedEpoch.Load()
		w.top = w.Schedule.topology() // At least as new as the refresh that confirmed the epoch
		flush := w.top.FlushOf(key)
		return uint32(flush.Epoch) <= confirmed ||
			!slices.ContainsFunc(rec.Versions, func(v causal.Version) bool { return !v.Tombstone && flush.Hides(&v) })
	}
	if w.RefreshTopology == nil || isConfirmed() {
		return true
	}
	// If the flush may still be amended, wait briefly for that before the refresh. An amendment also decides whether
	// the tombstones must describe the flushed counters.
	deadline := time.Now().Add(maxAmendmentWait)
	for !w.refreshFailed && w.top.AwaitsConfirmation(w.top.FlushOf(key)) && time.Now().Before(deadline) {
		time.Sleep(maxAmendmentWait / 20)
		w.top = w.Schedule.topology()
	}
	if !w.refreshFailed {
		w.refreshFailed = !w.RefreshTopology(context.Background())
	}
	if w.refreshFailed {
		return false
	}
	w.confirmedEpoch.Store(uint32(w.top.Epoch))
	return isConfirmed()
}
