package causal

import (
	"slices"

	"unkai/internal/core/kv"
)

// MergeReason is why a node sends its record to another.
type MergeReason uint8

// The reasons. Their numbers are part of the peer protocol.
const (
	MergeWrite   MergeReason = iota // The sender has just changed the record
	MergeHandoff                    // The record is a hint, or becomes one
	MergeRepair                     // The sender is or was a replica, and found the receiver out of date
)

// NeedsSync reports whether a replica must fsync the record before it responds, whatever its sync policy. The sender
// of a hint deletes its copy, which may be the only one that is fsynced.
func (r MergeReason) NeedsSync() bool { return r == MergeHandoff }

// Incoming is another node's record.
type Incoming struct {
	Record Record
	Reason MergeReason
	// Compared is the receiver's watermark when repair found the difference.
	Compared kv.Watermark
}

// Receiver is the state that keeps a delayed record from restoring a purged value in a store.
type Receiver struct {
	// Watermark is the one that the store has, and Promised the highest that its process has promised.
	// To promise a watermark is to reject the replicated writes that have nothing newer than it.
	Watermark, Promised kv.Watermark
	Flush               Flush
	IsHintStore         bool
}

// Receive merges in with the stored record. It returns false if in has arrived too late.
func (r Receiver) Receive(stored Record, in Incoming) (next Record, ok bool) {
	base := stored.WithWatermark(r.Watermark)
	switch in.Reason {
	case MergeWrite, MergeHandoff:
		// A replica must accept any handoff, because its sender grants no promise while it has the hint.
		isNewWrite := in.Reason == MergeWrite || r.IsHintStore
		if isNewWrite && !in.Record.IsNewerThan(r.Promised) {
			return stored, false
		}
	case MergeRepair:
		if in.Compared != r.Watermark {
			return stored, false
		}
		base = stored // This replica may have lost the record, so its absence must not count as a delete
	}
	next = r.Merge(base, in.Record)
	// Do not restore tombstones that this replica has purged and others still hold.
	if len(stored.Versions) == 0 {
		if remaining, _ := next.Purge(r.Watermark, r.Flush); len(remaining.Versions) == 0 {
			return stored, true
		}
	}
	return next, true
}

// Merge is like the function Merge, but also applies the flush to counters. A late increment replaces a flushed version
// and includes its increments. The merge is the last moment at which a node can tell them apart.
func (r Receiver) Merge(a, b Record) Record {
	merged := Merge(a, b)
	isVisibleCounter := func(v Version) bool { return v.Counter != nil && !r.Flush.Hides(&v) }
	if r.Flush.Late.IsZero() || !slices.ContainsFunc(merged.Versions, isVisibleCounter) {
		return merged
	}
	until := r.Flush.removalDot(&merged, r.Promised.Max(r.Watermark))
	return merged.withoutFlushed(r.Flush, slices.Concat(a.Versions, b.Versions), until)
}

// Fetched holds the records that a coordinator has read from other nodes, each merged.
type Fetched struct{ FromReplicas, FromHints Record }

// MergeFetched returns the record to which a coordinator applies an operation. It follows the rules of Receive: the
// watermark applies to hints, but not to the records of replicas.
func (r Receiver) MergeFetched(stored Record, fetched *Fetched) Record {
	merged := r.Merge(stored, fetched.FromReplicas)
	withHints := r.Merge(merged.WithWatermark(r.Watermark), fetched.FromHints)
	if len(withHints.Versions) == 0 && len(merged.Versions) == 0 {
		return merged // An absent record may have been lost, so it must not claim to have seen anything
	}
	return withHints
}
