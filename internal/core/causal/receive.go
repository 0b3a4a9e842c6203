package causal

import "unkai"

// MergeReason is why a node sends its record to another.
type MergeReason uint8

// The reasons. Their numbers are part of the peer protocol.
const (
	MergeWrite   MergeReason = iota // The sender has just changed the record
	MergeHandoff                    // The record is a hint
	MergeRepair                     // The sender is a replica and found the receiver out of date
)

// NeedsSync reports whether a replica must fsync the record before it responds, whatever its sync policy. The sender
// of a hint deletes its copy, which may be the only one that is fsynced.
func (r MergeReason) NeedsSync() bool { return r == MergeHandoff }

// Incoming is another node's record.
type Incoming struct {
	Record Record
	Reason MergeReason
	// Compared is the receiver's watermark when repair found the difference.
	Compared unkai.Watermark
}

// Receiver is the state that keeps a delayed record from restoring a purged value in a store.
type Receiver struct {
	// Watermark is the one that the store has, and Promised the highest that its process has promised.
	Watermark, Promised unkai.Watermark
	Flush               Flush
}

// Receive merges in with the stored record. It returns false if in has arrived too late.
func (r Receiver) Receive(stored Record, in Incoming) (next Record, ok bool) {
	base := stored.WithWatermark(r.Watermark)
	switch in.Reason {
	case MergeWrite:
		if !in.Record.IsNewerThan(r.Promised) {
			return stored, false
		}
	case MergeHandoff: // Its sender grants no promise while it has the hint
	case MergeRepair:
		if in.Compared != r.Watermark {
			return stored, false
		}
		base = stored // This replica may have lost the record, so its absence must not count as a delete
	}
	next = Merge(base, in.Record)
	// Do not restore tombstones that this replica has purged and others still hold.
	if len(stored.Versions) == 0 {
		if remaining, _ := next.Purge(r.Watermark, r.Flush); len(remaining.Versions) == 0 {
			return stored, true
		}
	}
	return next, true
}
