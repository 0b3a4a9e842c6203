package causal

import "unkai"

// Deletes are forgotten below a watermark of the bucket, which all its replicas have.
// One of them brings it forward, in rounds:
//
//  1. It chooses a counter, some seconds old, and the highest seat there is.
//  2. Every member of the cluster promises: its new dots will be above, also after a
//     crash; copies without anything newer are refused (IsNewerThan) as long as its process
//     runs; then it waits for its own changes under way, and has no hints of the bucket.
//  3. All replicas are compared, and what differs is merged durably.
//  4. Rounds.Done says which watermark they may store.
//
// A missing answer, a hint or a new epoch ends a round, and nothing is lost by it.
//
// Invariant: every change below the watermark has been merged by every replica, or was
// never acknowledged and never will be seen; and so has all that was made by who had not
// seen it.

// WatermarkRounds is what the replica remembers that brings the watermark forward.
type WatermarkRounds struct {
	epoch    unkai.Epoch
	compared unkai.Watermark
}

// Complete ends a round that came through in one epoch of the bucket, and gives the
// watermark that all replicas may store: that of the round before, if this one was not
// lower. For a change that was made during that one may rest on what a replica knew before
// it was compared, and has been waited for only in this one.
func (r *WatermarkRounds) Complete(epoch unkai.Epoch, w unkai.Watermark) unkai.Watermark {
	before := *r
	*r = WatermarkRounds{epoch, w}
	if before.epoch != epoch || w.Max(before.compared) != w {
		return unkai.Watermark{}
	}
	return before.compared
}

// IsNewerThan reports whether a record has anything that w doesn't cover. A node that has
// promised w refuses copies that don't: they come so late that others have passed them.
// It takes hints and repairs all the same.
func (r *Record) IsNewerThan(w unkai.Watermark) bool {
	for i := range r.Versions {
		if !w.Covers(r.Versions[i].Dot) {
			return true
		}
	}
	return false
}

// WithWatermark is what a replica knows of a key if its record is r and its bucket has the
// watermark w. Where it has no record that is to say that all below w is gone: so what is
// handed over of it stays deleted.
//
// But a replica that lacks a record may have lost it, and others may not have the watermark
// yet. So nobody is told that there is nothing; and repair installs what another replica
// holds as it is, unless the watermark has risen since the two were compared.
func (r Record) WithWatermark(w unkai.Watermark) Record {
	r.Seen = r.Seen.raise(w)
	return r
}

// Purge leaves out what nobody has to know any more, given the bucket's watermark and
// the epoch of the last flush_all; and reports whether anything has changed. A record
// without versions is to be removed. Each replica may do so without asking.
func (r Record) Purge(w unkai.Watermark, flushed unkai.Epoch) (Record, bool) {
	old, living := 0, false
	for i := range r.Versions {
		v := &r.Versions[i]
		switch {
		case !v.Tombstone && v.Epoch >= flushed:
			living = true
		case w.Covers(v.Dot):
			old++
		}
	}
	out := r.WithWatermark(w)
	if old == len(r.Versions) {
		if len(out.Seen.Intervals) == 0 {
			return Record{}, true
		}
		old = 0 // it has replaced something that may still come
	}
	// The room that flushed values take is free at once.
	strip := func(v *Version) bool { return !living && !v.Tombstone }
	changed := old > 0
	for i := range r.Versions {
		changed = changed || strip(&r.Versions[i])
	}
	if !changed {
		return r, false
	}
	out.Versions = make([]Version, 0, len(r.Versions)-old)
	for _, v := range r.Versions {
		gone := v.Tombstone || v.Epoch < flushed
		switch {
		case old > 0 && gone && w.Covers(v.Dot):
			continue
		case strip(&v):
			v = v.emptied()
		}
		out.Versions = append(out.Versions, v)
	}
	return out, true
}
