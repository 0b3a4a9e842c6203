package causal

import (
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
)

// One rule covers every command: it replaces only the versions that it is based on, and a removal stays removed.
//
// A command that has a CAS unique is based on the siblings that the unique names. One that computes its value from the
// stored one is based on a single sibling, by default the winner. Any other is based on all that its node has.
//
// The resulting item, and not the name of the command, decides what replaces those versions:
//
//   - If no item remains, or it has already expired, a tombstone replaces them. That is a removal.
//   - If the item keeps its value, the result is a renewal: a new version of the same value. It does not survive a
//     concurrent change that removes or overwrites that value.
//   - Otherwise the result is a new value, which survives every concurrent change. If it was computed from the old
//     value, a concurrent renewal of that value extends it too (edit.go, counter.go).

// basis is the siblings that a command is based on.
type basis struct {
	// target is the sibling to which the command applies. It is zero if the key is absent, and has expired if all
	// siblings have.
	target        sibling
	exists        bool   // Whether the key has a live sibling
	lastWrittenAt uint64 // Of the winner
	// keepsOthers means that the key has other siblings, and that the command is not based on them.
	keepsOthers bool
}

// isDerived reports whether op computes its value from the stored one.
func isDerived(op *kv.Op) bool { return op.Kind != kv.Get && command.NeedsValue(op) }

// isConditional reports whether op applies only if its CAS unique matches.
func isConditional(op *kv.Op) bool {
	return op.Compare && op.Kind != kv.Get && op.Kind != kv.Touch
}

// findBasis returns the basis of op. before holds the siblings that its client can have read, and live those that have
// not expired since.
func (env *Env) findBasis(op *kv.Op, before, live []sibling) (b basis) {
	if len(live) == 0 {
		if len(before) > 0 {
			b.target = before[0]
		}
		return b
	}
	b = basis{target: live[0], exists: true, lastWrittenAt: live[0].writtenAt}
	// Every sibling carries the record's CAS unique, so a command with that unique is based on all of them. A client
	// that has received only one sibling has a unique that is derived from it (SiblingCAS). The loop below looks for
	// that sibling. If there is none, the unique is outdated, and the comparison with the winner finds a mismatch.
	namesOne := isConditional(op) && op.CAS != b.target.item.CAS
	b.keepsOthers = len(live) > 1 && (namesOne || isDerived(op))
	if !namesOne || len(before) == 1 {
		return b
	}
	for i := range before {
		isRead := SiblingCAS(before[i].item.CAS, i, len(before)) == op.CAS
		if isRead && !env.hasExpired(&before[i].item) {
			b.target = before[i]
			b.target.item.CAS = op.CAS // Lets the command's comparison succeed
		}
	}
	return b
}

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

// Overwrites reports whether the client means op to replace any earlier value, including one that it has
// not read.
func Overwrites(op *kv.Op) bool {
	isPlainDelete := op.Kind == kv.Delete && !op.Invalidate && !op.DropValue && !op.Evict
	return (op.Kind == kv.Set || isPlainDelete) && !op.Compare
}
