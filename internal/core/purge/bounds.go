package purge

import "unkai/internal/core/kv"

// Bounds stand in for the purged tombstones of a bucket. They keep a delayed write from restoring a deleted key, so a
// replica that takes over the bucket needs both. It must have the bucket's records first, because it does not install
// a missing record that they cover. The zero value stands for no tombstone.
type Bounds struct {
	// MinBallot is the Paxos promise of every strong key that has no record.
	MinBallot kv.Ballot `json:"min_ballot,omitempty"`
	// Watermark covers the purged tombstones of always-writable keys.
	Watermark kv.Watermark `json:"watermark,omitzero"`
}

// Merge returns the bounds that stand in for the tombstones of both.
func (b Bounds) Merge(o Bounds) Bounds {
	return Bounds{MinBallot: max(b.MinBallot, o.MinBallot), Watermark: b.Watermark.Max(o.Watermark)}
}

// Covers reports whether b stands in for all tombstones of o.
func (b Bounds) Covers(o Bounds) bool { return b.Merge(o) == b }

// MaxCounter returns the highest ballot counter in b.
func (b Bounds) MaxCounter() uint64 { return max(b.MinBallot.Counter(), b.Watermark.Counter) }
