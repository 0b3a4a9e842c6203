package router

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"unkai/internal/core/command"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
)

// The router sends all operations of a batch at once, before it knows the sizes of their values. It reserves a part
// of the account (admission.Gate.FairShare), and divides it among them (kv.Op.Quota). The coordinator defers an
// operation whose value does not fit (coordinator.Budget). The router returns the results before it, and parks the
// later ones in kv.Batch.Parked. The next call reserves the known sizes and repeats the operations; see
// Router.admitBatch.

const (
	// window limits the values of one call, apart from the first. The batch reserves memory for them, which
	// other clients then cannot use.
	window = 2 << 20
	// maxQuota limits the quota of a forwarded operation. It keeps the values of a batch within one message.
	maxQuota = kv.MaxValueLen / 2
)

var errOvertaken = errors.New("a later write of the pipeline has overtaken this operation; try again")

func returnsValue(op *kv.Op) bool { return op.Kind == kv.Get && !op.NoValue }

// loadsValue reports whether the memory that op needs depends on the size of the stored value.
//
// Only such an operation may have a quota on the wire, so other releases depend on this rule.
func loadsValue(op *kv.Op) bool {
	isConcatenation := op.Kind == kv.Append || op.Kind == kv.Prepend
	readsValue := command.IsReadOnly(op) && coordinator.ReadsValue(op)
	return returnsValue(op) || readsValue || isConcatenation || op.Kind == kv.Program || op.UsesGroup()
}

// mustRepeat reports whether an operation has not started for lack of memory, or because its coordinator
// is overloaded. A coordinator lets a burst wait only briefly, so the rest waits in this process.
func mustRepeat(res kv.Result) bool {
	return res.Status == kv.Failed && res.Err != nil && (coordinator.IsDeferred(&res) || isOverload(res.Err))
}

// assignQuotas reserves memory for those of ops that load a value and have no quota yet. ops are the last operations
// of b.
func (r *Router) assignQuotas(c *admission.Client, b *kv.Batch, ops []kv.Op) {
	loads := 0
	for i := range ops {
		if ops[i].Quota == 0 && loadsValue(&ops[i]) {
			loads++
		}
	}
	if loads == 0 {
		return
	}
	bytes, maxValue := r.cfg.Gate.FairShare(loads), r.cfg.Gate.MaxValue()
	// If memory is plentiful, a single operation reserves the largest possible value. It then needs no quota, and is
	// never deferred. b.Room, if not 0, is the caller's limit on the values of this call.
	isAlone := len(b.Results) == len(b.Ops)-1 && b.Room == 0
	if isAlone && isBounded(&ops[0]) && bytes >= maxValue && c.TryReserve(maxValue) {
		return
	}
	// A batch may hold admission.FreeBytes without a reservation.
	bytes = min(max(bytes, admission.FreeBytes), cmp.Or(b.Room, window))
	if !c.TryReserve(bytes) {
		bytes = admission.FreeBytes
	}
	for i := range ops {
		if op := &ops[i]; loadsValue(op) {
			op.Quota = cmp.Or(op.Quota, max(bytes/loads, 1))
		}
	}
}

// isBounded reports whether op needs no more memory than the largest value. A program's output can be larger.
func isBounded(op *kv.Op) bool { return op.Kind != kv.Program }

// runWithinQuotas completes or defers the pending operations of b. If an operation already has a quota, the memory for
// it is already reserved. The first operation then runs without its quota, so that it cannot be deferred again.
func (r *Router) runWithinQuotas(top *topology.View, c *admission.Client, b *kv.Batch) {
	ops := b.Ops[len(b.Results):]
	if ops[0].Quota > 0 && isBounded(&ops[0]) {
		ops[0].Quota = 0
		ops = ops[1:]
	}
	r.assignQuotas(c, b, ops)
	r.routeOps(top, b)
}

// parkResults moves the results from the first operation that must be repeated to b.Parked.
func parkResults(b *kv.Batch, first int) {
	for first < len(b.Results) && (b.Results[first].Err == nil || !mustRepeat(b.Results[first])) {
		first++
	}
	if first == len(b.Results) {
		return
	}
	b.Parked = slices.Clone(b.Results[first:])
	b.Results = slices.Delete(b.Results, first, len(b.Results))
	releaseResults(b, func(int) bool { return true })
}

// releaseResults moves the parked results to b.Results, up to the next operation that must be repeated. isNew reports
// whether the values of parked result i are in b.Values. The router's caller reuses that buffer between calls, so a
// result that stays parked gets its own copy of such values. An older result is copied into the buffer on its release.
func releaseResults(b *kv.Batch, isNew func(i int) bool) {
	keepKeyOrder(b.Ops[len(b.Results):], b.Parked)
	done := slices.IndexFunc(b.Parked, mustRepeat)
	if done < 0 {
		done = len(b.Parked)
	}
	copied := 0
	for i := range done {
		if !isNew(i) {
			copied += b.Parked[i].ValueBytes()
		}
	}
	b.Values = slices.Grow(b.Values, copied) // In one step, because results keep each outgrown buffer in memory
	for i := range b.Parked {
		if i < done && !isNew(i) {
			copyValues(&b.Parked[i], b.Keep)
		} else if i >= done && isNew(i) {
			copyValues(&b.Parked[i], bytes.Clone)
		}
	}
	b.Results = append(b.Results, b.Parked[:done]...)
	b.Parked = slices.Delete(b.Parked, 0, done)
}

// copyValues replaces each value of res by the result of copyValue.
func copyValues(res *kv.Result, copyValue func([]byte) []byte) {
	res.Item.Value = copyValue(res.Item.Value)
	for i := range res.Siblings {
		res.Siblings[i].Value = copyValue(res.Siblings[i].Value)
	}
}

// keepKeyOrder defers each read that follows an operation on its key that must be repeated. The read could
// otherwise return the older version. If a write follows and has run, the earlier operation fails.
func keepKeyOrder(ops []kv.Op, results []kv.Result) {
	if !slices.ContainsFunc(results, func(res kv.Result) bool { return res.Status != kv.Failed }) {
		return
	}
	repeated := map[string][]int{} // Per key: the operations so far that must be repeated
	for i := range results {
		switch earlier := repeated[string(ops[i].Key)]; {
		case mustRepeat(results[i]):
			repeated[string(ops[i].Key)] = append(earlier, i)
		case len(earlier) == 0 || results[i].Status == kv.Failed:
		case command.IsReadOnly(&ops[i]):
			results[i] = coordinator.DeferredResult(results[i].ValueBytes())
			repeated[string(ops[i].Key)] = append(earlier, i)
		default:
			for _, j := range earlier {
				results[j] = kv.Result{Status: kv.Failed, Err: errOvertaken}
			}
		}
	}
}

// planRepetition returns how many parked results the next call covers, and the known size of their values.
func planRepetition(parked []kv.Result, window int) (n, bytes int) {
	for ; n < len(parked); n++ {
		if mustRepeat(parked[n]) {
			if n > 0 && bytes+parked[n].Size > window {
				break
			}
			bytes += parked[n].Size
		}
	}
	return n, bytes
}

// repeatOps repeats the operations among the first n parked results that have not run. It returns their
// indexes.
func (r *Router) repeatOps(top *topology.View, c *admission.Client, b *kv.Batch, n, bytes int) []int {
	repeated := kv.Batch{Ops: make([]kv.Op, 0, n), Values: slices.Grow(b.Values, bytes), Room: b.Room}
	indexes := make([]int, 0, n)
	for i, res := range b.Parked[:n] {
		if mustRepeat(res) {
			op := repeated.Add()
			*op = b.Ops[len(b.Results)+i]
			op.Quota = res.Size
			indexes = append(indexes, i)
		}
	}
	r.runWithinQuotas(top, c, &repeated)
	b.Values = repeated.Values
	for k, res := range repeated.Results {
		b.Parked[indexes[k]] = res
	}
	return indexes
}

// storeResult stores the final result of operation i, and copies its values into the batch's buffer.
func (f *fanout) storeResult(i int, res kv.Result) {
	b := f.batch
	if !res.HasKnownValue { // A known value refers to the router's own copy; see attachKnownValue
		copyValues(&res, b.Keep)
	}
	b.Results[i] = res
}

func isOverload(err error) bool { return errcode.Of(err) == errcode.Overloaded }
