package topology

import (
	"bytes"
	"math"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// A flush must not hide the late writes of a node that has missed it (package causal). The node that requests a
// flush therefore amends it with the seats that have missed it (causal.LateWrites), and confirms it for the seats
// that know it (FlushTable.WriteBounds). A delayed flush has no response that could wait for confirmations, so it
// allows late writes from any seat. See docs/decisions/deletes-and-expiration.md#late-writes.
//
// The bounds keep a value that an earlier flush has removed from counting as late.
//
// In a causal.SeatBound, Epoch is that of the last flush that the seat has confirmed. After and MissedEpoch are the
// highest time and epoch of the flushes that it may have missed since. A write is not late if it precedes Epoch, or
// if it precedes both After and MissedEpoch. A flush keeps a copy of the bounds as they were before it raised them.
//
// In a causal.LateWrites, After is the time of the flush, and Seats holds the seats that may have missed it.
// Seats is a bit set of the seats modulo 64, so it may include further seats.
// AnySeatFrom, unless 0, is the first epoch in which the writes of all other seats may be late too.

// KeepsLateWrites reports whether a flush of prefix must spare the later writes of nodes that miss it.
// Only always-writable keys have such writes.
func (v *View) KeepsLateWrites(prefix []byte) bool {
	_, hasEventual := v.ModesOfPrefix(prefix)
	return hasEventual
}

// ConfirmFlush adds late writes to the flushes of an earlier epoch, and records that the nodes of some seats know the
// flush. They write in no earlier epoch again.
func (t *Topology) ConfirmFlush(flushEpoch kv.Epoch, informed causal.SeatFilter, late causal.LateWrites) Topology {
	next := t.cloneNext()
	t.AddLateWrites(&next, flushEpoch, late)
	bounds := next.WriteBounds
	next.WriteBounds = bounds.Update(informed, func(s kv.Seat) causal.SeatBound {
		b := bounds.Find(s)
		b.Epoch = max(b.Epoch, flushEpoch)
		if flushEpoch == max(t.FlushEpoch, t.PrefixFlushEpoch) {
			// This is the latest flush, so b.Epoch alone excludes every write that a flush has removed.
			b.After = 0
			b.MissedEpoch = 0
		}
		return b
	})
	return next
}

// AwaitsConfirmation reports whether the node that requested flush f may still add late writes to it (ConfirmFlush).
// That never holds for a delayed flush, which has AnySeatFrom set. If the node fails before it confirms, the result
// stays true until a later flush is confirmed.
func (v *View) AwaitsConfirmation(f causal.Flush) bool {
	isConfirmed := slices.ContainsFunc(v.WriteBounds, func(b causal.SeatBound) bool { return b.Epoch >= f.Epoch })
	return f.Late.AnySeatFrom == 0 && !isConfirmed
}

// raiseWriteBounds records in WriteBounds that the seats in late.Seats may have missed the flush.
func (t *FlushTable) raiseWriteBounds(flushEpoch kv.Epoch, late *causal.LateWrites) {
	seats := late.Seats
	if late.AnySeatFrom != 0 {
		seats = math.MaxUint64
	}
	t.WriteBounds = t.WriteBounds.Update(seats, func(s kv.Seat) causal.SeatBound {
		b := t.WriteBounds.Find(s)
		b.After = max(b.After, late.After)
		b.MissedEpoch = max(b.MissedEpoch, flushEpoch)
		return b
	})
}

// AddLateWrites adds late writes to the flushes of an epoch in next, an unsealed successor of v. It raises
// late.AnySeatFrom to exclude the values that the flushes of v have removed. A delayed flush sets that field in the
// change that runs it, so v holds just the earlier flushes.
func (v *View) AddLateWrites(next *Topology, flushEpoch kv.Epoch, late causal.LateWrites) {
	if late.IsZero() {
		return
	}
	amend := func(prefix []byte, epoch kv.Epoch, to *causal.LateWrites) {
		if epoch == flushEpoch && v.KeepsLateWrites(prefix) {
			known := to.Seats
			to.Seats |= late.Seats
			to.After = max(to.After, late.After)
			if late.AnySeatFrom != 0 {
				// A node that missed the previous flush may still appear to be up.
				to.Seats |= v.FlushOf(prefix).Late.Seats
				to.AnySeatFrom = max(late.AnySeatFrom, v.findUnflushedEpoch(prefix, to.After))
			}
			// Only the newly added seats get a copy of their bounds. This flush has already raised the others'.
			to.Bounds = to.Bounds.Update(to.Seats&^known, v.WriteBounds.Find)
			next.raiseWriteBounds(flushEpoch, to)
			next.LateWritesEpoch = next.Epoch // The set of flushed records changes; see LastFlushEpoch
		}
	}
	amend(nil, next.FlushEpoch, &next.LateWrites)
	next.FlushedPrefixes = slices.Clone(next.FlushedPrefixes)
	for i := range next.FlushedPrefixes {
		f := &next.FlushedPrefixes[i]
		amend(f.Prefix, f.Epoch, &f.Late)
	}
}

// findUnflushedEpoch returns the first epoch from which no flush hides a value that has the prefix
// and was written after the given time.
func (t *FlushTable) findUnflushedEpoch(prefix []byte, after int64) kv.Epoch {
	firstSpared := func(f causal.Flush) kv.Epoch {
		if f.Late.AnySeatFrom != 0 && f.Late.After <= after {
			return f.Late.AnySeatFrom
		}
		return f.Epoch
	}
	first := firstSpared(t.FlushOf(prefix))
	for _, f := range t.FlushedPrefixes {
		if bytes.HasPrefix(f.Prefix, prefix) {
			first = max(first, firstSpared(causal.Flush{Epoch: f.Epoch, Late: f.Late}))
		}
	}
	return first
}
