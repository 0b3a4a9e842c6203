package round

// A flush can hide whether an attempt was chosen. In a cache, the round may still succeed: it returns the attempt's
// results, and the item counts as evicted.
//
// Safety: if the attempt was chosen, its results are those of the item that other clients may have read. If it was
// not, it takes effect now and is evicted at once. Clients cannot tell the two cases apart under these conditions:
//
//   - A read quorum shows that the key has no item. Its promises also keep the attempt from being chosen later.
//   - All attempts have the same results, because the round cannot know which of them a client has read.
//   - Those results do not depend on the base, because the operations may have begun after the flush. A plain read
//     before the first blind write is the exception. It runs again, and misses as if the base had been evicted.
//
// A second Apply cannot supply the other results. It assigns new CAS uniques and omits the abandoned operations, and
// a limit, the clock or a script may decide otherwise.

// canEvict checks the first two conditions for a flushed attempt. An eviction stores nothing, so it cannot satisfy
// Operations.Replicates.
func (r *Round) canEvict(t *Tally) bool {
	isAbsent := t.newest.Ballot == 0 || r.view.IsFlushed(t.newest.Epoch)
	isConfirmed := isAbsent && r.view.Route.Read.IsMet(t.ok)
	isAllowed := r.view.isEvictable && !r.ops.Replicates
	return isAllowed && isConfirmed && !r.doubt.isReapplied
}

// onAppliedForEviction checks the third condition, after the plain reads have got their new results.
// It then restores the saved results of the first attempt, which by the second condition are those of every attempt.
func (r *Round) onAppliedForEviction() Action {
	if r.effect.hasDependentWrite {
		return r.fail(Superseded)
	}
	r.doubt.selected = 0
	return Restore
}
