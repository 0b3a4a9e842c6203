package router

import (
	"bytes"
	"errors"
	"slices"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
)

// The router sends all reads of a batch at once, before it knows the sizes of their values. To bound
// memory, it divides a budget among them (unkai.Op.Quota). A read whose value does not fit is
// deferred. The router then returns the results before it, and holds the later ones in
// unkai.Batch.Held. Each following call repeats as many deferred reads as fit into the budget.

const (
	// budgetPerRoom is the budget for values in flight, as a multiple of the batch's Room.
	budgetPerRoom = 8
	// budgetWithoutRoom is the budget of a batch that has no Room limit, in bytes.
	budgetWithoutRoom = 8 << 20
	// maxValuesWithoutQuota limits the values per call that no quota covers, if the batch has a Room
	// limit. See assignQuotas.
	maxValuesWithoutQuota = 16
)

func readBudget(b *unkai.Batch) int {
	if b.Room == 0 {
		return budgetWithoutRoom
	}
	return budgetPerRoom * b.Room
}

func returnsValue(op *unkai.Op) bool { return op.Kind == unkai.Get && !op.NoValue }

func isDeferred(res unkai.Result) bool {
	return res.Err != nil && errors.Is(res.Err, coordinator.ErrDeferred)
}

// assignQuotas divides the budget among the pending reads that can be repeated later. A get that
// changes its item cannot, and neither can one that precedes a write of its key. A single read needs
// a quota only if the gate asks for one. It returns the end of the operations that may run now.
func (r *Router) assignQuotas(top *topology.View, b *unkai.Batch) (last int) {
	ops := b.Ops[len(b.Results):]
	var written [32]uint64 // Bloom filter of the keys that later operations write
	hasWrites, reads := false, 0
	share := r.cfg.Gate.ReadQuota()
	for i := len(ops) - 1; i >= 0; i-- {
		op := &ops[i]
		if op.Quota = 0; len(ops) == 1 && share == 0 || !top.SupportsReadQuotas() {
			continue
		}
		isWrite, mayBeWritten := !command.IsReadOnly(op), false
		if hasWrites = hasWrites || isWrite; hasWrites {
			top.Locate(op)
			hash := op.Placement.Hash
			word, bit := &written[hash>>6%32], uint64(1)<<(hash%64)
			if mayBeWritten = *word&bit != 0; isWrite {
				*word |= bit
			}
		}
		if !isWrite && !op.NoValue && (!mayBeWritten || !command.WritesKey(ops[i+1:], op.Key)) {
			op.Quota = 1
			reads++
		}
	}
	if reads > 1 && (share == 0 || share > readBudget(b)/reads) {
		share = max(readBudget(b)/reads, 1)
	}
	withoutQuota := 0
	for i := range ops {
		op := &ops[i]
		if op.Quota *= share; op.Quota == 0 && returnsValue(op) && b.Room > 0 {
			if withoutQuota++; withoutQuota > maxValuesWithoutQuota {
				clearQuotas(ops[i:])
				return len(b.Results) + i
			}
		}
	}
	return len(b.Ops)
}

func clearQuotas(ops []unkai.Op) {
	for i := range ops {
		ops[i].Quota = 0
	}
}

// holdFromFirstDeferred moves the results from the first deferred read at or after index first to
// b.Held.
func holdFromFirstDeferred(b *unkai.Batch, first int) {
	i := slices.IndexFunc(b.Results[first:], isDeferred)
	if i < 0 {
		return
	}
	i += first
	deferLaterReads(b.Ops[i:], b.Results[i:])
	for _, res := range b.Results[i:] {
		b.Held = append(b.Held, cloneValues(res))
	}
	b.Results = slices.Delete(b.Results, i, len(b.Results))
}

// deferLaterReads defers every read that follows a deferred read of its key. Otherwise the earlier
// read could return the newer version.
func deferLaterReads(ops []unkai.Op, results []unkai.Result) {
	sizes := map[string]int{} // Of the deferred values, by key
	for i := range results {
		if size, ok := sizes[string(ops[i].Key)]; ok {
			results[i] = coordinator.DeferredResult(size)
		} else if isDeferred(results[i]) {
			sizes[string(ops[i].Key)] = results[i].Size
		}
	}
}

// cloneValues returns res with values that outlive the batch's buffer.
func cloneValues(res unkai.Result) unkai.Result {
	res.Item.Value = bytes.Clone(res.Item.Value)
	for i := range res.Siblings {
		res.Siblings[i].Value = bytes.Clone(res.Siblings[i].Value)
	}
	return res
}

// resumeBatch repeats the first deferred reads of b, as many as fit into the budget, and returns the
// held results up to the next deferred read. The first read has no quota, so it always completes.
func (r *Router) resumeBatch(top *topology.View, b *unkai.Batch) {
	ops, budget := b.Ops[len(b.Results):], readBudget(b)
	// Reads of unknown size share what the held values leave, because their results may be held too.
	share := max((budget-b.HeldBytes())/len(b.Held), 1)
	var repeated unkai.Batch
	var indexes []int
	for i, res := range b.Held {
		if !isDeferred(res) {
			continue
		}
		op := ops[i]
		if op.Quota = res.Size; res.Size == 0 {
			op.Quota = share
		}
		if budget -= op.Quota; budget < 0 && i > 0 {
			break
		}
		if i == 0 || op.NoValue {
			op.Quota = 0
		}
		repeated.Ops, indexes = append(repeated.Ops, op), append(indexes, i)
	}
	for len(repeated.Results) < len(repeated.Ops) {
		r.routeOps(top, &repeated, len(repeated.Ops))
	}
	for k, i := range indexes {
		b.Held[i] = repeated.Results[k]
	}
	deferLaterReads(ops, b.Held)
	done := 0
	for ; done < len(b.Held) && !isDeferred(b.Held[done]); done++ {
		b.Results = append(b.Results, b.Held[done])
		keepValues(b, len(b.Results)-1)
	}
	b.Held = slices.Delete(b.Held, 0, done)
	for _, i := range indexes { // Do not retain the buffer of repeated
		if i >= done {
			b.Held[i-done] = cloneValues(b.Held[i-done])
		}
	}
}

// storeResult stores the final result of operation i. In a batch with writes, some reads have no quota.
// Such a read fails if the gate has no memory for its value, because it cannot be repeated.
func (f *fanout) storeResult(i int, res unkai.Result) {
	b, op := f.batch, &f.batch.Ops[i]
	b.Results[i] = res
	if res.HasKnownValue {
		return
	}
	isBounded := f.readOnly || op.Quota > 0 || f.isSingle || op.Kind == command.Run
	if isBounded || f.router.cfg.Gate.HoldValue(res.ValueBytes(), &f.heldBytes) {
		keepValues(b, i)
		return
	}
	f.lacksMemory = true
	b.Results[i] = unkai.Result{Status: unkai.InDoubt, Err: admission.ErrOverloaded}
	if command.IsReadOnly(op) && !res.Won {
		b.Results[i].Status = unkai.Failed
	}
}

// keepValues copies the values of result i into the batch's buffer.
func keepValues(b *unkai.Batch, i int) {
	res := &b.Results[i]
	res.Item.Value = b.Keep(res.Item.Value)
	for i := range res.Siblings {
		res.Siblings[i].Value = b.Keep(res.Siblings[i].Value)
	}
}

// doWithinQuotas runs at least one pending operation of b on c. It defers the reads whose values
// exceed the sum of the quotas. A batch with quotas runs to its end, unless the values without a
// quota exceed maxReply.
func doWithinQuotas(c Coordinator, b *unkai.Batch) {
	budget := int(min(coordinator.SumQuotas(b.Ops[len(b.Results):]), maxReadBudget))
	if budget == 0 {
		c.Do(b)
		return
	}
	all, room := b.Ops, b.Room
	for withoutQuota := 0; len(b.Results) < len(all) && withoutQuota <= maxReply; b.Ops = all {
		first := len(b.Results)
		if budget < 0 { // Run only the operations that cannot be deferred
			if all[first].Quota > 0 {
				b.Results = append(b.Results, coordinator.DeferredResult(0))
				continue
			}
			if n := slices.IndexFunc(all[first:], func(op unkai.Op) bool { return op.Quota > 0 }); n > 0 {
				b.Ops = all[:first+n]
			}
		}
		b.Room = len(b.Values) + max(budget, 0) + 1
		c.Do(b)
		overflowed := false
		for i := first; i < len(b.Results); i++ {
			switch size := b.Results[i].ValueBytes(); {
			case all[i].Quota == 0, b.Results[i].Won: // Another read would not win
				withoutQuota += size
			case size > budget:
				b.Results[i], overflowed = coordinator.DeferredResult(size), true
			default:
				budget -= size
			}
		}
		if overflowed {
			budget = -1
		}
	}
	b.Room = room
}

// shrinkResults reduces the values of a response that exceeds the message limit. A value without a
// quota can fill a message alone. It defers the reads with a quota, and then drops trailing reads,
// which the router sends again.
func shrinkResults(b *unkai.Batch) {
	total := 0
	for i := range b.Results {
		if size := b.Results[i].ValueBytes(); b.Ops[i].Quota > 0 && size > 0 {
			b.Results[i] = coordinator.DeferredResult(size)
		} else {
			total += size
		}
	}
	for last := len(b.Results) - 1; last > 0 && total > unkai.MaxValueLen && command.IsReadOnly(&b.Ops[last]); last-- {
		total -= b.Results[last].ValueBytes()
		b.Results = b.Results[:last]
	}
}

// maxReadBudget limits the sum of a batch's quotas, so that its response fits into one message.
const maxReadBudget = unkai.MaxValueLen / 2
