package purge

import "slices"

// Step is one action of a node on a bucket. The node runs the steps of a list in order, and abandons the list for
// the bucket at the first step that fails. Other work may run between any two steps.
type Step uint8

// The steps of a promise and of a drop.
const (
	// ReserveDots durably records that the node's new dots are above the watermark.
	ReserveDots Step = iota + 1
	// RejectOldWrites makes both stores reject replicated writes that have nothing newer than the watermark, until
	// the process exits.
	RejectOldWrites
	// AwaitBatches waits for the running batches of operations, and for the hint batches that are being delivered.
	AwaitBatches
	// CheckFormerCopy fails if the node may have a former copy of the bucket.
	CheckFormerCopy
	// CheckHints fails if the node may have a hint for the bucket.
	CheckHints
	// SyncStore and SyncHints fsync the main store and the hint store.
	SyncStore
	SyncHints
	// HandOffCopy delivers the records of a former copy to the replicas. It stores as hints those that the replicas
	// do not confirm, and may omit those that a replica has fsynced.
	HandOffCopy
	// DeleteCopy deletes a former copy. It fails if the bucket's replicas have changed since the first step, because
	// the node may have accepted more writes in between.
	DeleteCopy
)

// unsentChecks has one check for each place that can hold a write that no replica has. Their order is that in which
// a write moves, so a moving write cannot escape all of them.
var unsentChecks = []Step{CheckFormerCopy, CheckHints}

// PromiseSteps returns the steps by which a node promises a watermark. The fsyncs come last, so that a power loss
// cannot bring back a hint or a former copy that the checks have found absent.
func PromiseSteps() []Step {
	stopWrites := []Step{ReserveDots, RejectOldWrites, AwaitBatches}
	makeDurable := []Step{SyncStore, SyncHints}
	return slices.Concat(stopWrites, unsentChecks, makeDurable)
}

// DropSteps returns the steps by which a node drops a former copy. A running handoff may have delivered a hint to that
// very copy. The drop waits for it, or it would delete the hint that HandOffCopy has stored again.
func DropSteps() []Step { return []Step{AwaitBatches, HandOffCopy, SyncHints, DeleteCopy} }

// HasUnsentWrites reports whether a node may hold a write that no replica has. passes runs one check on the node.
func HasUnsentWrites(passes func(check Step) bool) bool {
	return slices.ContainsFunc(unsentChecks, func(check Step) bool { return !passes(check) })
}
