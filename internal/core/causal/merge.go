package causal

import (
	"cmp"
	"slices"
)

// Merge is what two nodes know together. It is associative, commutative and
// idempotent, so that records may come late, twice and in any order.
//
// A version that only one side holds stays if the other hasn't seen its dot. But if
// the other has seen the value and holds no version of it, the value was replaced or
// deleted, and a change of its expiry doesn't bring it back.
func Merge(a, b Record) Record {
	r := Record{Versions: mergeVersions(&a, &b), Seen: a.Seen.Union(b.Seen)}
	r.emptyCanceled()
	return r
}

// mergeVersions makes a new list only if the result is neither side's.
func mergeVersions(a, b *Record) []Version {
	var few [8]*Version
	kept, all, bll := few[:0], true, true // all of a, all of b, and nothing else
	for i, j := 0, 0; i < len(a.Versions) || j < len(b.Versions); {
		order := 0
		switch {
		case j == len(b.Versions):
			order = -1
		case i == len(a.Versions):
			order = 1
		default:
			order = compare(&a.Versions[i], &b.Versions[j])
		}
		switch {
		case order < 0:
			if b.lacks(&a.Versions[i]) {
				kept, bll = append(kept, &a.Versions[i]), false
			} else {
				all = false
			}
			i++
		case order > 0:
			if a.lacks(&b.Versions[j]) {
				kept, all = append(kept, &b.Versions[j]), false
			} else {
				bll = false
			}
			j++
		default: // one that was flushed or canceled may have lost its value on one side only
			v, w := &a.Versions[i], &b.Versions[j]
			if w.Tombstone && !v.Tombstone {
				v, all = w, false
			} else if v.Tombstone && !w.Tombstone {
				bll = false
			}
			kept = append(kept, v)
			i++
			j++
		}
	}
	switch {
	case all:
		return a.Versions
	case bll:
		return b.Versions
	}
	out := make([]Version, len(kept))
	for i, v := range kept {
		out[i] = *v
	}
	return out
}

// compare is the order of versions in a record.
func compare(v, w *Version) int {
	return cmp.Or(cmp.Compare(v.ValueDot, w.ValueDot), cmp.Compare(v.Dot, w.Dot))
}

// lacks reports whether v, which r doesn't hold, is news to it.
func (r *Record) lacks(v *Version) bool {
	return !r.Seen.Has(v.Dot) && (r.holds(v.ValueDot) || !r.Seen.Has(v.ValueDot))
}

// holds reports whether there is a version of a value.
func (r *Record) holds(value Dot) bool {
	_, found := slices.BinarySearchFunc(r.Versions, value, func(v Version, d Dot) int { return cmp.Compare(v.ValueDot, d) })
	return found
}
