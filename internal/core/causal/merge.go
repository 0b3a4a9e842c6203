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
// deleted, and a touch does not resurrect it.
func Merge(a, b Record) Record {
	r := Record{Versions: mergeVersions(&a, &b), Seen: a.Seen.Union(b.Seen)}
	r.tombstoneCanceled()
	return r
}

// mergeVersions returns the versions that both records hold, and those that one holds and the other
// should adopt. It allocates a new list only if the result differs from both inputs.
func mergeVersions(a, b *Record) []Version {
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
			if b.isNewVersion(&a.Versions[i]) {
				survivors = append(survivors, &a.Versions[i])
				equalsB = false
			} else {
				equalsA = false
			}
			i++
		case order > 0:
			if a.isNewVersion(&b.Versions[j]) {
				survivors = append(survivors, &b.Versions[j])
				equalsA = false
			} else {
				equalsB = false
			}
			j++
		default: // A flushed or canceled version may be a tombstone on one side only
			v, w := &a.Versions[i], &b.Versions[j]
			if w.Tombstone && !v.Tombstone {
				v = w
				equalsA = false
			} else if v.Tombstone && !w.Tombstone {
				equalsB = false
			}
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

func compareVersions(v, w *Version) int {
	return cmp.Or(cmp.Compare(v.ValueDot, w.ValueDot), cmp.Compare(v.Dot, w.Dot))
}

// isNewVersion reports whether r should adopt v, which it does not hold.
func (r *Record) isNewVersion(v *Version) bool {
	return !r.Seen.Has(v.Dot) && (r.hasValue(v.ValueDot) || !r.Seen.Has(v.ValueDot))
}

func (r *Record) hasValue(value Dot) bool {
	byValueDot := func(v Version, d Dot) int { return cmp.Compare(v.ValueDot, d) }
	_, found := slices.BinarySearchFunc(r.Versions, value, byValueDot)
	return found
}
