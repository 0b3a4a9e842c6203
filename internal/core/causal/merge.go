package causal

import (
	"cmp"
	"slices"
)

// Merge combines two records of a key. It is associative, commutative and idempotent, so records
// may arrive late, twice and in any order.
//
// A version that only one side holds survives if the other side has not seen its dot. The exception
// is a value that the other side has seen and holds no version of. That value was replaced or
// deleted, and a touch does not resurrect it. An increment or an edit does not count as such a replacement,
// but it does not undo one that another node has made (edit.go).
//
// The counters of the result lose what either side has removed (removal.go). The order can decide only whether the
// tombstone of a touched and flushed counter stays, which no read sees.
func Merge(a, b Record) Record {
	hasCounters := a.HasCounters() || b.HasCounters()
	r := Record{Versions: mergeVersions(&a, &b, hasCounters), Seen: a.Seen.Union(b.Seen)}
	r.dropRemovedAncestors(&a)
	r.dropRemovedAncestors(&b)
	r.tombstoneCanceled()
	if hasCounters {
		r.freezeEditedCounters()
		r.convertVersions()
		r.reviseCounters(func(c *Counter) bool { return a.hasRemovedStart(c) || b.hasRemovedStart(c) })
	}
	return r
}

// mergeVersions returns the versions that both records hold, and those that one holds and the other
// should adopt. It allocates a new list only if the result differs from both inputs.
func mergeVersions(a, b *Record, hasCounters bool) []Version {
	var buf [8]*Version
	survivors := buf[:0]
	equalsA, equalsB := true, true // Whether survivors matches each input so far
	for i, j := 0, 0; i < len(a.Versions) || j < len(b.Versions); {
		order := 0
		switch {
		case j == len(b.Versions):
			order = -1
		case i == len(a.Versions):
			order = 1
		default:
			order = compareVersions(&a.Versions[i], &b.Versions[j])
		}
		switch {
		case order < 0:
			if b.isNewVersion(&a.Versions[i], hasCounters) {
				survivors = append(survivors, &a.Versions[i])
				equalsB = false
			} else {
				equalsA = false
			}
			i++
		case order > 0:
			if a.isNewVersion(&b.Versions[j], hasCounters) {
				survivors = append(survivors, &b.Versions[j])
				equalsA = false
			} else {
				equalsB = false
			}
			j++
		default:
			v := mergeCopies(a, b, &a.Versions[i], &b.Versions[j])
			equalsA = equalsA && (v == &a.Versions[i] || isSameCopy(v, &a.Versions[i]))
			equalsB = equalsB && (v == &b.Versions[j] || isSameCopy(v, &b.Versions[j]))
			survivors = append(survivors, v)
			i++
			j++
		}
	}
	switch {
	case equalsA:
		return a.Versions
	case equalsB:
		return b.Versions
	}
	out := make([]Version, len(survivors))
	for i, v := range survivors {
		out[i] = *v
	}
	return out
}

// mergeCopies combines the copies v and w that a and b have of a version. A flushed or canceled version may be a bare
// tombstone on one side only. A counter may be revised, or converted on one side only.
func mergeCopies(a, b *Record, v, w *Version) *Version {
	switch {
	case isSameCopy(v, w), v.isBareTombstone():
		return v
	case w.isBareTombstone(), v.Counter == nil:
		return w
	case w.Counter == nil:
		return v
	}
	c := *v.Counter
	c.Start = min(c.Start, w.Counter.Start) // A removed start is 0, so it stays removed
	c.StartedAt = min(c.StartedAt, w.Counter.StartedAt)
	// A context drops a removal once its watermark covers it, but the other copy may still hold the removed lane. A
	// lane therefore counts as removed if either record has seen its increments and holds none of them.
	isRemoved := func(l Lane) bool { return a.hasRemovedLane(l) || b.hasRemovedLane(l) }
	c.Lanes = slices.DeleteFunc(slices.Clone(c.Lanes.Join(w.Counter.Lanes)), isRemoved)
	joined := v.withRevision(c)
	return &joined
}

func isSameCopy(v, w *Version) bool {
	return v.Tombstone == w.Tombstone && v.Counter.isEqual(w.Counter)
}

func (v *Version) isBareTombstone() bool { return v.Tombstone && v.Counter == nil }

func compareVersions(v, w *Version) int {
	return cmp.Or(cmp.Compare(v.ValueDot, w.ValueDot), cmp.Compare(v.Dot, w.Dot))
}

// isNewVersion reports whether r should adopt v, which it does not hold. hasCounters means that the merged record may
// use the rules of a Counter. Between legacy records, the merge must equal that of earlier releases.
//
// If r has seen the value of v but not v itself, v is a renewal, such as a touch. r adopts it only if it still has that
// value, or an edit or a counter that continues it.
func (r *Record) isNewVersion(v *Version, hasCounters bool) bool {
	switch {
	case r.Seen.Has(v.Dot):
		return false
	case !r.Seen.Has(v.ValueDot), r.hasDescendant(v):
		return true
	case v.Counter != nil && len(v.Counter.Lanes) > 0:
		return r.continuesCounter(v)
	}
	return r.hasValue(v.ValueDot) || (hasCounters && r.continuesCounter(v))
}

func (r *Record) hasValue(value Dot) bool {
	byValueDot := func(v Version, d Dot) int { return cmp.Compare(v.ValueDot, d) }
	_, found := slices.BinarySearchFunc(r.Versions, value, byValueDot)
	return found
}
