package causal

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// This file applies a bucket's [kv.Watermark] to a record. Package purge explains how the watermark advances.

// IsNewerThan reports whether the record has a version that w does not cover. A node that has promised w rejects
// other writes, which are so delayed that the replicas have moved past them. It still accepts handoffs and repairs,
// which a watermark round needs.
func (r *Record) IsNewerThan(w kv.Watermark) bool {
	for i := range r.Versions {
		if !w.Covers(r.Versions[i].Dot) {
			return true
		}
	}
	return false
}

// WithWatermark returns r with the bucket's watermark w added to its context. For a replica without a record, the
// result treats everything below w as deleted, so a late hint cannot resurrect a value.
//
// However, a replica may lack a record because it lost it, and other replicas may not have the
// watermark yet. So the absence of a record is never replicated, and repair installs another
// replica's record unchanged. That install fails if the watermark has risen since the comparison.
func (r Record) WithWatermark(w kv.Watermark) Record {
	r.Seen = r.Seen.withWatermark(w)
	return r
}

// Purge removes the tombstones and flushed values that are no longer needed, given the bucket's
// watermark and the last flush. It reports whether the record changed. The caller
// must delete a record that has no versions left. Replicas purge without coordination.
//
// A partitioned node may have incremented a number that a delete or flush has removed. The last tombstone therefore
// stays until the watermark also covers the record's removals. The replicas have merged that node's increments by then.
func (r Record) Purge(w kv.Watermark, flush Flush) (Record, bool) {
	changed := false
	if r.HasCounters() {
		r, changed = r.RemoveFlushed(flush, w)
	}
	hasCounters := r.HasCounters()
	isCovered := func(v *Version) bool { return w.Covers(v.Dot) && (hasCounters || !v.awaitsIncrements(w, flush)) }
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
		if len(out.Seen.Intervals) == 0 && len(out.Seen.Removals) == 0 {
			return Record{}, true
		}
		// The context still lists dots or removals above w. A change that the record has replaced may therefore yet
		// arrive, and the record must stay to override it.
		purgeable = 0
	}
	// If no live value remains, flushed values become tombstones. That frees their space before w covers them.
	shouldStrip := func(v *Version) bool { return !hasLive && !v.Tombstone }
	// The sweeper visits a record while its removals or lanes await a watermark (NeedsSweep). If w ends that wait, the
	// record must be stored again, even if it keeps all of its versions.
	endsWait := hasCounters && r.AwaitedCounter() != 0 && out.AwaitedCounter() == 0
	changed = changed || purgeable > 0 || endsWait
	for i := range r.Versions {
		changed = changed || shouldStrip(&r.Versions[i])
	}
	if !changed {
		return r, false
	}
	if hasCounters && purgeable > 0 {
		r = r.withExpiredIncrements(flush)
	}
	out.Versions = make([]Version, 0, len(r.Versions)-purgeable)
	for _, v := range r.Versions {
		dead := v.Tombstone || flush.Hides(&v)
		switch {
		case purgeable > 0 && dead && isCovered(&v):
			continue
		case shouldStrip(&v):
			removal := v.LegacyRemoval
			v = v.asTombstone()
			v.LegacyRemoval = removal
		}
		out.Versions = append(out.Versions, v)
	}
	return out, true
}

// awaitsIncrements reports whether a dead version must stay for a partitioned node's increments, in a record that has
// no removals. That is a legacy tombstone, or a flushed number that RemoveFlushed has not converted.
func (v *Version) awaitsIncrements(w kv.Watermark, flush Flush) bool {
	awaitsLateWrites := !flush.Late.IsZero() && w.Counter < register.ClockCounter(flush.Late.After)
	return v.LegacyRemoval.isNeeded(w) || (awaitsLateWrites && v.asCounter() != nil)
}
