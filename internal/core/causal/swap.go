package causal

import (
	"slices"

	"unkai"
)

// A write that derives its value from one sibling replaces only that sibling, because its client has not seen the
// others. Such a write is an append, a prepend, or a compare-and-swap with the unique of one sibling.

// SiblingCAS returns the CAS unique for a client that has received only one of a key's count siblings. index is
// that sibling's position in Record.Siblings, and all is Record.CAS. Any change of the values changes the unique.
// So does a flush that hides some of them, because it changes count.
func SiblingCAS(all uint64, index, count int) uint64 {
	if count == 1 {
		return all
	}
	return mixHash(mixHash(all, uint64(count)), uint64(index)) | hashBit
}

// MayHaveSiblings returns false for the CAS unique of a key that certainly has a single value.
func MayHaveSiblings(cas uint64) bool { return cas&hashBit != 0 }

// findReadSibling returns the sibling whose SiblingCAS op expects, or nil.
func findReadSibling(live []sibling, op *unkai.Op) *sibling {
	if !op.Compare || op.Kind == unkai.Get || op.Kind == unkai.Touch || len(live) < 2 {
		return nil
	}
	for i := range live {
		if SiblingCAS(live[i].item.CAS, i, len(live)) == op.CAS {
			return &live[i]
		}
	}
	return nil
}

// replacesOneSibling reports whether op derives its value from one sibling. hasReadOne means that op has a
// SiblingCAS. A delete is not derived from a value, so it removes the whole key.
func replacesOneSibling(op *unkai.Op, hasReadOne bool) bool {
	switch op.Kind {
	case unkai.Append, unkai.Prepend:
		return true
	case unkai.Set, unkai.Replace:
		return hasReadOne && len(op.Beside) == 0
	default:
		return false
	}
}

// replaceSibling returns versions with v in place of old. v becomes the winner, even if the clock of the last
// winner's node was ahead, so that the client reads its own write.
func (env *Env) replaceSibling(versions []Version, old, winner *sibling, v Version) []Version {
	if env.Clock != 0 && v.writtenAt() < winner.writtenAt {
		v.Clock = winner.writtenAt
	}
	isReplaced := func(other Version) bool { return old.hasVersion(&other, env.Flush) }
	return append(slices.DeleteFunc(slices.Clone(versions), isReplaced), v)
}
