package causal

import "unkai"

// Replicas cannot purge a tombstone as soon as they all hold it, because a hint or a delayed write could resurrect
// the value. The sweeper therefore purges it (Record.Purge) once the bucket's watermark covers its dot. A dot
// identifies one change of a key by a counter and a seat, which is the proposer's ID. A watermark covers a dot if
// neither field exceeds its own. Its seat excludes nodes that join later, whose clocks may be slow.
//
// All replicas store the watermark. One of them advances it in rounds (package eventual):
//
//  1. It picks the highest assigned seat, and a counter that is a few seconds old. If a tombstone's counter is
//     ahead of the clock, it picks that instead.
//  2. Every cluster member promises that its new dots will be higher, even after a crash. Until
//     its process exits, it rejects replicated writes that contain nothing newer (IsNewerThan). It then waits
//     for its in-flight changes and confirms that it has no hints for the bucket.
//  3. All replicas are compared, and differences are merged durably.
//  4. WatermarkRounds.Complete returns the watermark that the replicas may store.
//
// A missing response, a hint or a change of the bucket's replicas aborts the round, which is harmless.
// A flush (flush_all) after step 2 does not: it hides the values of earlier epochs, but moves no records.
//
// Invariant: every change below the watermark has been merged by every replica, or was never
// acknowledged and will never be seen. The same holds for the changes concurrent with such a change. For example,
// a node reads a value, step 3 then delivers its tombstone, and the node writes a touch based on that read. The
// next round waits for the touch and merges it, so a watermark needs two rounds.

// WatermarkRounds is the state of the replica that advances the watermark.
// A bucket's placement epoch rises when its replicas change, but not with a flush
// (topology.View.PlacementEpoch).
type WatermarkRounds struct {
	epoch    unkai.Epoch     // The placement epoch of the last completed round
	compared unkai.Watermark // The watermark of that round
}

// Complete ends a round for w that ran within one placement epoch. It returns the watermark that all
// replicas may store: that of the previous round, or zero if the epoch changed or w is lower.
// w must not be lower, because this round also renews the promise of a node that has restarted.
func (r *WatermarkRounds) Complete(epoch unkai.Epoch, w unkai.Watermark) unkai.Watermark {
	prev := *r
	*r = WatermarkRounds{epoch, w}
	if prev.epoch != epoch || w.Max(prev.compared) != w {
		return unkai.Watermark{}
	}
	return prev.compared
}

// IsNewerThan reports whether the record has a version that w does not cover. A node that has
// promised w rejects other writes, which are so delayed that the replicas have moved past them. It
// still accepts hints and repairs, which steps 2 and 3 need.
func (r *Record) IsNewerThan(w unkai.Watermark) bool {
	for i := range r.Versions {
		if !w.Covers(r.Versions[i].Dot) {
			return true
		}
	}
	return false
}

// WithWatermark returns r with the bucket's watermark w added to its context (Seen). The context holds the dots of
// r's versions and of the changes that they replaced. Seen.Intervals lists those above w. For a replica without a
// record, the result treats everything below w as deleted, so a late hint cannot resurrect a value.
//
// However, a replica may lack a record because it lost it, and other replicas may not have the
// watermark yet. So the absence of a record is never replicated, and repair installs another
// replica's record unchanged. That install fails if the watermark has risen since the comparison.
func (r Record) WithWatermark(w unkai.Watermark) Record {
	r.Seen = r.Seen.withWatermark(w)
	return r
}

// Purge removes the tombstones and flushed values that are no longer needed, given the bucket's
// watermark and the last flush. It reports whether the record changed. The caller
// must delete a record that has no versions left. Replicas purge without coordination.
//
// A tombstone's Removal lists the increments that a delete or flush has removed from a number. A partitioned node
// may have incremented that number too. The tombstone therefore stays until the watermark also reaches the time of
// the delete or flush (Removal.Until). The replicas have merged that node's increments by then.
func (r Record) Purge(w unkai.Watermark, flush Flush) (Record, bool) {
	isCovered := func(v *Version) bool { return w.Covers(v.Dot) && !flush.removalOf(v).isNeeded(w) }
	purgeable, hasLive := 0, false
	for i := range r.Versions {
		v := &r.Versions[i]
		switch {
		case !v.Tombstone && !flush.Hides(v):
			hasLive = true
		case isCovered(v):
			purgeable++
		}
	}
	out := r.WithWatermark(w)
	if purgeable == len(r.Versions) {
		if len(out.Seen.Intervals) == 0 {
			return Record{}, true
		}
		purgeable = 0 // The record replaced a change that may still arrive
	}
	// If no live value remains, flushed values become tombstones. That frees their space before w covers them.
	shouldStrip := func(v *Version) bool { return !hasLive && !v.Tombstone }
	changed := purgeable > 0
	for i := range r.Versions {
		changed = changed || shouldStrip(&r.Versions[i])
	}
	if !changed {
		return r, false
	}
	out.Versions = make([]Version, 0, len(r.Versions)-purgeable)
	for _, v := range r.Versions {
		dead := v.Tombstone || flush.Hides(&v)
		switch {
		case purgeable > 0 && dead && isCovered(&v):
			continue
		case shouldStrip(&v):
			removal := flush.removalOf(&v)
			v = v.asTombstone()
			v.Removal = removal
		}
		out.Versions = append(out.Versions, v)
	}
	return out, true
}
